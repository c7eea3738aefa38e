//! A long response is truncated to what the requester accepts.

use crate::lab::Lab;
use villein_core::command::{Command, CommandError, QueryParams, Reply};
use villein_core::member::{Event, QueryKey};
use villein_core::time::Duration;

/// Lets node1 answer a query of node0 with this output of `length` bytes. Returns the reply, and the answer that node0
/// gets.
fn answer(
    (is_native, limit): (bool, usize),
    (output, length): (&[u8], u64),
    relay_factor: u8,
) -> (Reply, Option<(Vec<u8>, bool)>) {
    let mut lab = Lab::cluster_with(3, |index, config| {
        config.native = is_native || index > 0;
        config.query_response_size_limit = limit;
    });
    lab.clear_records();
    lab.query(0, QueryParams { name: "log".into(), relay_factor, ..QueryParams::default() });
    lab.run_for(Duration::from_millis(800));
    let asked = |event| if let Event::Query { key, .. } = event { Some(key) } else { None };
    let key: QueryKey = lab.take_events(1).into_iter().find_map(asked).expect("node1 gets the query");
    let command = Command::RespondWithOutput { key, output: output.into(), length };
    let reply = lab.command(1, command.clone());
    if !matches!(reply, Reply::Failed(_)) {
        assert_eq!(lab.command(1, command), Reply::Failed(CommandError::AlreadyResponded));
    }
    lab.run_for(Duration::from_secs(1));
    let got = lab.take_events(0).into_iter().find_map(|event| match event {
        Event::QueryResponse { payload, is_cut, .. } => Some((payload.unwrap_or_default().to_vec(), is_cut)),
        _ => None,
    });
    (reply, got)
}

#[test]
fn native_node_gets_64_kib_and_a_truncation_flag() {
    let output = vec![b'x'; 70_000];
    for relay_factor in [0, 1] {
        for (length, sent) in [(1500, 1500), (65_536, 65_536), (65_537, 65_536), (70_000, 65_536)] {
            let (reply, got) = answer((true, 1024), (&output[..length], length as u64), relay_factor);
            let is_cut = sent < length;
            assert_eq!(reply, if is_cut { Reply::Cut { sent } } else { Reply::Done });
            assert_eq!(got, Some((output[..sent].to_vec(), is_cut)));
        }
    }
    // The program printed more than was kept.
    let (reply, got) = answer((true, 1024), (b"one\ntwo\n", 1 << 40), 0);
    assert_eq!((reply, got), (Reply::Cut { sent: 8 }, Some((b"one\ntwo\n".to_vec(), true))));
}

#[test]
fn serf_node_gets_one_packet_with_a_truncation_notice() {
    let lines = "line\n".repeat(20_000);
    for (limit, least) in [(1024, 950), (10_000, 9900), (100_000, 65_400)] {
        let (reply, got) = answer((false, limit), (lines.as_bytes(), lines.len() as u64), 0);
        let (text, is_cut) = got.expect("it is answered");
        assert_eq!(reply, Reply::Cut { sent: text.len() });
        assert!((least..=limit.min(65_500)).contains(&text.len()) && !is_cut, "{} {is_cut}", text.len());
        let text = String::from_utf8(text).expect("no character is cut");
        let (lines, remark) = text.split_once('[').expect("there is a remark");
        assert_eq!(remark, "cut: this is the beginning of 100000 bytes]\n");
        assert_eq!(lines.len() % 5, 0);
        let whole = &b"x".repeat(limit.min(65_000) - 50);
        let (reply, got) = answer((false, limit), (whole, whole.len() as u64), 0);
        assert_eq!((reply, got), (Reply::Done, Some((whole.clone(), false))));
    }
    let (reply, got) = answer((false, 50), (lines.as_bytes(), lines.len() as u64), 0);
    assert!(matches!(reply, Reply::Failed(CommandError::ResponseTooLong { limit: 50, .. })), "{reply:?}");
    assert_eq!(got, None);
}
