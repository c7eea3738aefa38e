//! Queries about keys.

use super::*;

/// Sends a key query as an operator's tool would. The answers go to the first node.
fn key_query(lab: &mut Lab, to: usize, number: u32, name: &str, key: &[u8]) {
    let mut payload = Vec::new();
    encode_key_request(key, &mut payload);
    let query = query_of_a(number.into(), number, name.as_bytes());
    let query = Query { timeout_ns: 1_000_000_000, payload: Some(&payload), ..query };
    let mut bytes = vec![8];
    encode_serf(&SerfMessage::Query(query), &mut bytes);
    let keyring = lab.node(0).keyring().expect("the nodes have keys");
    keyring.seal(villein_core::crypto::Version::Plain, &[number as u8; 12], &[], &mut bytes, 0);
    lab.input(to, Input::Datagram { from: addr(0), bytes: &bytes });
    lab.run_for(Duration::ZERO);
}

#[test]
fn keys_are_changed_everywhere() {
    let mut lab = Lab::few(3, |_, config| {
        config.keyring = Some(Keyring::new(Key::from_bytes(&[7; 32]).unwrap(), []).unwrap());
    });
    let steps = [("install", vec![7, 9]), ("use", vec![9, 7])];
    for (number, (verb, expected)) in (50..).zip(steps) {
        key_query(&mut lab, 1, number, &format!("_serf_{verb}-key"), &[9; 32]);
        lab.run_for(seconds(1));
        for node in 0..3 {
            let keys: Vec<u8> =
                lab.node(node).keyring().unwrap().keys().iter().map(|key| key.as_bytes()[0]).collect();
            assert_eq!(keys, expected, "{verb} at {node}");
            assert_eq!(lab.noted(node, "KeyQueryFailed"), 0);
        }
    }
    key_query(&mut lab, 1, 52, "_serf_remove-key", &[9; 32]);
    lab.run_for(seconds(1));
    assert_eq!((0..3).map(|node| lab.noted(node, "KeyQueryFailed")).collect::<Vec<_>>(), [1; 3]);
    key_query(&mut lab, 1, 53, "_serf_frobnicate", &[]);
    assert_eq!(lab.noted(1, "InternalQueryUnknown"), 1);
}

/// A key query without a payload crashes Serf's agents (gossip.md 20.1).
#[test]
fn key_queries_are_never_sent_without_a_payload() {
    let requests = [
        (KeyRequest::List, &b"_serf_list-keys\xa7Payload\xa7\x07\x81\xa3Key\xa0"[..]),
        (KeyRequest::Install(Secret::default()), b"_serf_install-key\xa7Payload\xa7\x07\x81\xa3Key\xa0"),
        (KeyRequest::Use("k".into()), b"_serf_use-key\xa7Payload\xa8\x07\x81\xa3Key\xa1k"),
        (KeyRequest::Remove("k".into()), b"_serf_remove-key\xa7Payload\xa8\x07\x81\xa3Key\xa1k"),
    ];
    for (request, expected) in requests {
        let mut lab = Lab::few(2, |_, config| config.compression = false);
        let now = lab.now();
        let (node, mut out, mut sent) = (lab.node_mut(0), Outbox::new(), Vec::new());
        let command = Command::Keys(request);
        node.handle(now, Input::Command { id: CommandId(9), command }, &mut out);
        while let Some(at) = node.deadline().filter(|at| *at < now + seconds(1)) {
            node.handle(at, Input::Tick, &mut out);
        }
        for action in out.actions() {
            if let Action::Send { bytes, .. } = action {
                sent.extend_from_slice(bytes);
            }
        }
        let is_sent = sent.windows(expected.len()).any(|window| window == expected);
        assert!(is_sent, "{}", expected.escape_ascii());
    }
}

#[test]
fn more_changes_than_a_disk_keeps_up_with_are_answered_at_once() {
    let mut lab = Lab::few(2, |number, config| {
        config.keyring = Some(Keyring::new(Key::from_bytes(&[7; 32]).unwrap(), []).unwrap());
        config.keyring_file = number == 1;
    });
    let most = limits::HELD_KEY_ANSWERS as u32;
    for number in 0..=most {
        assert_eq!(lab.noted(1, "KeyQueryFailed"), 0);
        key_query(&mut lab, 1, 50 + number, "_serf_install-key", &[9; 32]);
    }
    // The change itself is not lost, and must still be written to the file.
    let tokens: Vec<u64> = lab
        .events()
        .iter()
        .filter_map(|(_, event)| match event {
            Event::KeyringChanged { token, keys } if keys.len() == 2 => Some(*token),
            _ => None,
        })
        .collect();
    assert_eq!(tokens.len(), most as usize + 1);
    assert_eq!(lab.noted(1, "KeyQueryFailed"), 1);
    // The last answer is no longer held. The others are sent, to a node that did not ask.
    for (token, answers) in [(most as usize, 1), (0, 2), (0, 2)] {
        let kept = Command::KeyringKept { token: tokens[token], result: Ok(()) };
        assert_eq!(lab.reply_to(1, kept, seconds(0)), Reply::Done);
        lab.run_for(seconds(0));
        assert_eq!(lab.noted(0, "ResponseUnexpected"), answers);
    }
}
