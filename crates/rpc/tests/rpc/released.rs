//! The requests and replies that release 0.6.0 has added. During an upgrade, a command and its agent are of different releases.

use std::fmt::Debug;
use villein_rpc::Decoder;
use villein_rpc::internal::{
    AnyReply, AnyRequest, DismissMoves, ExecProof, Expel, Expelled, Margin, MarginFor, intent, next_request,
};
use villein_rpc::request::Exec;
use villein_rpc::response::FromReply;

const RELEASED: &str = include_str!("../golden/0.6.0.txt");

/// The line of a request, whose bytes must decode to the same request.
fn request_line(request: &AnyRequest) -> String {
    let mut bytes = Vec::new();
    request.encode(7, &mut bytes);

    let mut decoder = Decoder::new();
    decoder.push(&bytes);
    let (header, found) = next_request(&mut decoder).expect("it is valid").expect("it is complete");
    assert_eq!((header.seq, &found), (7, request));
    format!("{} {}", header.command, bytes.escape_ascii())
}

/// The line of a reply, whose bytes must decode to the same body.
fn reply_line<T: Clone + Debug + FromReply + PartialEq>(
    name: &str,
    reply: fn(T) -> AnyReply,
    body: &T,
) -> String {
    let mut bytes = Vec::new();
    reply(body.clone()).encode(&mut bytes);
    assert_eq!(&T::from_reply(&bytes).expect("it is valid"), body);
    format!("{name}-reply {}", bytes.escape_ascii())
}

#[test]
fn messages_of_0_6_decode_and_are_sent_unchanged() {
    let exec = Exec {
        node: "b".into(),
        command: vec!["wc".into(), "-c".into()],
        input: Some(b"input".to_vec()),
        user: "alice".into(),
    };
    let expel = Expel {
        step: "seal".into(),
        names: vec!["b".into()],
        key: "key".into(),
        ignored: vec!["c".into()],
        is_forced: true,
        is_confirmed: false,
    };
    let expelled = Expelled {
        is_done: false,
        hosts: [("a".into(), "is not sealed".into())].into(),
        awaits: "seal".into(),
        names: vec!["b".into()],
        needs_recovery: true,
    };
    let margin = Margin {
        warning: "warning".into(),
        earlier: vec!["b".into()],
        duties: vec!["job".into()],
        has_last_copy: true,
    };

    let lines = vec![
        request_line(&AnyRequest::ExecSigned(exec)),
        request_line(&AnyRequest::ExecProof(ExecProof { exec: 6, proof: b"\0\xffproof".to_vec() })),
        request_line(&AnyRequest::Expel(expel)),
        reply_line("expel", AnyReply::Expelled, &expelled),
        request_line(&AnyRequest::Margin(MarginFor { intent: intent::DRAIN.into(), reserves: true })),
        reply_line("margin", AnyReply::Margin, &margin),
        request_line(&AnyRequest::DismissMoves(DismissMoves { name: "job".into() })),
        request_line(&AnyRequest::NotifyTest),
    ];
    assert_eq!(lines, RELEASED.lines().collect::<Vec<_>>());
}
