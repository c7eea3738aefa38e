//! Calls between the applications of two nodes.

use crate::lab::{Lab, addr};
use villein_core::command::{Command, Reply};
use villein_core::crypto::{Key, Keyring};
use villein_core::exchange_error::ExchangeError;
use villein_core::io::StreamId;
use villein_core::limits::CALLS_TAKEN;
use villein_core::member::{CallNews, Event};
use villein_core::time::Duration;
use villein_core::wire::message::{StreamMessage, Words};
use villein_core::wire::native;

fn call(lab: &mut Lab, from: usize, to: usize, body: &[u8]) -> StreamId {
    match lab.command(from, Command::Call { to: addr(to), body: body.into() }) {
        Reply::Calling { call } => call,
        reply => panic!("no call: {reply:?}"),
    }
}

fn send(lab: &mut Lab, from: usize, call: StreamId, body: &[u8]) {
    assert_eq!(lab.command(from, Command::Say { call, body: body.into() }), Reply::Done);
}

/// What a node has heard in calls since the last look.
fn news(lab: &mut Lab, index: usize) -> Vec<(StreamId, CallNews)> {
    let of_call = |event| match event {
        Event::Call { call, news } => Some((call, news)),
        _ => None,
    };
    lab.take_events(index).into_iter().filter_map(of_call).collect()
}

/// The only thing that was heard, with whether it came encrypted.
fn heard(lab: &mut Lab, index: usize) -> (StreamId, Vec<u8>, bool) {
    match &news(lab, index)[..] {
        [(call, CallNews::Heard { body, is_sealed, .. })] => (*call, body.to_vec(), *is_sealed),
        other => panic!("not one message: {other:?}"),
    }
}

#[test]
fn call_carries_messages_until_one_side_hangs_up() {
    for has_key in [false, true] {
        let mut lab = Lab::cluster_with(2, |_, config| {
            config.keyring = has_key.then(|| {
                let key = Key::from_bytes(&[7; 32]).expect("keys have 32 bytes");
                Keyring::new(key, []).expect("there is room for a key")
            });
        });
        let begun = call(&mut lab, 0, 1, b"run");
        lab.run_for(Duration::from_secs(1));
        let long = vec![b'x'; 100_000];
        let (there, body, is_sealed) = heard(&mut lab, 1);
        assert_eq!((&body[..], is_sealed), (&b"run"[..], has_key));
        send(&mut lab, 1, there, &long);
        lab.run_for(Duration::from_secs(1));
        assert_eq!(heard(&mut lab, 0), (begun, long, has_key));
        // Nobody says anything for minutes, and the call stays.
        lab.run_for(Duration::from_mins(5));
        send(&mut lab, 0, begun, b"stop");
        lab.command(0, Command::HangUp(begun));
        lab.run_for(Duration::from_secs(1));
        let last = news(&mut lab, 1);
        assert!(
            matches!(&last[..], [(_, CallNews::Heard { body, .. }), (_, CallNews::Lost(ExchangeError::Closed))] if **body == *b"stop"),
            "{last:?}"
        );
        assert_eq!(news(&mut lab, 0), []);
    }
}

#[test]
fn call_ends_when_the_peer_is_gone() {
    let mut lab = Lab::cluster(2);
    let begun = call(&mut lab, 0, 1, b"run");
    lab.run_for(Duration::from_secs(1));
    heard(&mut lab, 1);
    lab.pause(1);
    lab.run_for(Duration::from_secs(30));
    assert_eq!(news(&mut lab, 0), [(begun, CallNews::Lost(ExchangeError::TimedOut))]);
}

#[test]
fn call_beyond_the_limit_is_refused_with_it() {
    let mut lab = Lab::cluster(2);
    let calls: Vec<StreamId> = (0..=CALLS_TAKEN).map(|_| call(&mut lab, 0, 1, b"run")).collect();
    lab.run_for(Duration::from_secs(1));
    let [(refused, CallNews::Lost(why))] = &news(&mut lab, 0)[..] else { panic!("not one refusal") };
    assert!(calls.contains(refused));
    assert_eq!(why.to_string(), "remote error: its agent is busy with 64 requests, which is its limit");
}

/// Without the number that the node has just issued, nobody can say something, and so nobody can say it again.
#[test]
fn call_rejects_messages_of_another_call() {
    let first = Words { from: &[7; Words::NUMBER], count: 1, ..Words::default() };
    let then = |to, count, body| Words { to, count, body, ..Words::default() };
    for messages in [
        vec![Words { body: b"run", ..first.clone() }],
        vec![first.clone(), then(&[0; Words::NUMBER], 2, b"run")],
        vec![first.clone(), then(&[], 2, b"run")],
        vec![first.clone(), first],
    ] {
        let mut lab = Lab::cluster(2);
        let mut bytes = Vec::new();
        for words in &messages {
            native::encode_stream(&StreamMessage::Call(words.clone()), &mut bytes);
        }
        lab.inject_stream(1, &bytes);
        lab.run_for(Duration::from_secs(1));
        let told = news(&mut lab, 1);
        assert!(
            matches!(&told[..], [(_, CallNews::Lost(ExchangeError::Malformed(_)))]),
            "{messages:?}: {told:?}"
        );
    }
}
