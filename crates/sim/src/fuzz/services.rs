//! Services: the input is the tag of another member, the `check` of an operator, and the answer of a server.

use villein_agent::internal::config::entry::check::CheckKind;
use villein_agent::internal::model::service::{read, write};

/// Checks that what is read of a tag is written and read the same, that a request has its five lines, and that a reason is one.
pub fn services(bytes: &[u8]) {
    let services = read(bytes);
    assert_eq!(read(write(&services).as_bytes()), services);
    if let Ok(CheckKind::Connect { request, .. }) = CheckKind::of_service(bytes, 1) {
        assert!(request.is_empty() || request.lines().count() == 5, "{request}");
    }
    for test in [CheckKind::of_service(b"http://a", 1).expect("it is a URL"), CheckKind::Listens(1)] {
        assert!(!test.judge_finding(bytes, [10, 0, 0, 1].into()).is_err_and(|why| why.contains('\n')));
    }
}
