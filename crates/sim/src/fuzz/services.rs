//! Services: the input is the tag of another member, the `check` of an operator, and the response of a server.

use villein_config::entry::check::Method;
use villein_config::entry::http_check::HttpCheck;
use villein_model::io::http_response::ResponseReader;
use villein_model::service::{read, write};

/// Checks that what is read of a tag is written and read the same, that no text adds a line to a request, that a reason
/// is one line, and that a response means the same however it is split.
pub fn services(bytes: &[u8]) {
    let (services, own) = (read(bytes), [10, 0, 0, 1].into());
    assert_eq!(read(write(&services).as_bytes()), services);
    if let Ok(Method::Http(url, http)) = Method::of_service(bytes, 1) {
        assert_eq!(http.request(&url, own).lines().count(), 6);
    }
    let plain = Method::of_service(b"http://a", 1).expect("it is a URL");
    let configured =
        [HttpCheck::new(&[("A".into(), bytes.into())], None), HttpCheck::new(&[], Some(&bytes.into()))];
    for http in configured.into_iter().flatten() {
        assert!(matches!(&plain, Method::Http(url, _) if http.request(url, own).lines().count() <= 7));
    }
    if let Method::Http(url, http) = &plain
        && let Ok(next) = http.redirect(url, &String::from_utf8_lossy(bytes), own)
    {
        assert!(http.request(&next, own).lines().count() == 6, "{next:?}");
    }
    for method in [plain, Method::Listens(1)] {
        assert!(!method.judge(bytes, own).is_err_and(|why| why.contains('\n')));
    }
    let [mut whole, mut split] = [(); 2].map(|()| ResponseReader::default().expecting("ok"));
    whole.feed(bytes);
    for part in bytes.chunks(3) {
        split.feed(part);
    }
    assert_eq!(whole.finish(), split.finish());
}
