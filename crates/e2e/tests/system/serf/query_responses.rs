//! Long responses to queries from a Serf agent.

use crate::harness::has_serf;
use crate::runtimes::agents::query_responses::{BYTES, meet};
use crate::support::{Agent, Kind, Program, client, count};
use std::time::Duration;

/// Agents of Serf take a kilobyte. Of a longer answer they get the beginning, whose last line says so.
#[test]
fn long_response_to_serf_is_truncated() {
    if !has_serf() {
        return;
    }
    let answering = Agent::on_loopback(
        Program::Villein,
        "127.48.5.1",
        "seq",
        &["-event-handler=query:count=seq 1 $(cat)", BYTES],
    );
    let asking = Agent::on_loopback(Kind::Serf, "127.48.5.2", "asks", &["-join=127.48.5.1"]);
    meet(&[&answering, &asking]);
    // At the same time: each query takes its ten seconds.
    let ask = |program, args: [&str; 2]| {
        client(program, &asking, &[&["query", "-no-ack", "-timeout=10s"], &args[..]].concat())
    };
    let [ours, theirs, whole] = std::thread::scope(|scope| {
        [
            (Program::Villein, ["count", "3000"]),
            (Program::Serf, ["count", "3000"]),
            (Program::Serf, ["bytes", "980"]),
        ]
        .map(|(program, args)| {
            // Serf's agent may give two queries of one moment the same number, and then one gets no answer.
            std::thread::park_timeout(Duration::from_millis(300));
            scope.spawn(move || ask(program, args))
        })
        .map(|asking| asking.join().expect("it only asks"))
    });
    for printed in [ours, theirs] {
        let (_, answer) = printed.stdout.split_once("Response from 'seq': ").expect("it answers");
        let (answer, _) = answer.split_once("Total Responses: 1").expect("all of it is shown");
        let (numbers, remark) = answer.split_once('[').expect("it says that it is cut");
        assert_eq!(remark, "cut: this is the beginning of 13893 bytes]\n");
        assert!(numbers.lines().map(str::parse).eq((1..=numbers.lines().count()).map(Ok)), "{numbers}");
        assert!(answer.len() > 900, "{answer}");
    }
    answering.wait_for("Response to query 'count' is too long: sent only the first ");
    // What fits is sent as it is, to the byte.
    assert_eq!(count(&whole.stdout, "x"), 980);
}
