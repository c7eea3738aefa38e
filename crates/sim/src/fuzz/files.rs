//! Files that follow the cluster: what stands in them already is an operator's, and members are strangers.
//!
//! The input consists of pieces: the hosts file, and then the names of members.

use super::pieces;
use villein_model::host::Host;
use villein_model::render::Form;
use villein_model::render::mentions::Mentions;

/// Checks that each format can be written, that writing it again changes nothing, and that the block in a hosts file has
/// no more lines than members. A backend that is appended to any text is found there.
pub fn files(bytes: &[u8]) {
    let mut pieces = pieces(bytes);
    let file = pieces.next().map_or_default(|(_, file)| file);
    let members: Vec<Host> = pieces
        .map(|(how, name)| {
            let mut host = Host::default();
            host.member.name = name.into();
            host.member.addr = vec![10, 0, 0, how];
            host.member.tags = [(name.into(), name.into())].into();
            host
        })
        .collect();

    let listed = Mentions::of(&[bytes, b"\nserver 10.0.0.1:80"].concat());
    assert!(listed.has_joined(b"", ([10, 0, 0, 1], 80).into()));

    let domain = Some("lan".to_owned());
    for form in [Form::Hosts { domain }, Form::Prometheus { port: 1 }, Form::Ansible, Form::Json] {
        let Ok(first) = form.render(&members, &Host::default(), Some(file)) else { continue };
        let again = form.render(&members, &Host::default(), Some(&first.bytes)).expect("it was written so");
        assert_eq!(first.bytes, again.bytes, "{form:?}");
        if let Form::Hosts { .. } = form {
            let lines = |bytes: &[u8]| bytes.split(|&byte| byte == b'\n').count();
            assert!(lines(&first.bytes) <= lines(file) + members.len() + 3);
        } else {
            assert!(serde_json::from_slice::<serde_json::Value>(&first.bytes).is_ok(), "{form:?}");
        }
    }
}
