//! The exec feature alone.

use super::{Exec, Input, Report};
use crate::config::Config;
use crate::config::entry::exec::Allowed;
use crate::config::{File, settings};
use crate::cx::request::Response;
use crate::cx::testing::{CLIENT, TestCx, config};
use crate::io::Action;
use crate::model::peer::{PeerMessage, Request};
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_rpc::request;
use villein_rpc::response::{ExecEnd, ExecRecord};

fn allowing(command: &str) -> Allowed {
    settings::exec(&File { exec_allow: vec![command.into()], ..File::default() }).expect("the list is valid")
}

/// Another host asks for this command. Returns the feature, and the number of programs that it has started.
fn asked_for(command: &str, is_sealed: bool) -> (Exec, usize) {
    let (mut exec, mut test) =
        (Exec::default(), TestCx::new(Config { exec: allowing("uptime"), ..config() }));
    let request =
        Request { node: b"n", from: b"other", user: b"root", command: vec![command.as_bytes()], input: b"" };
    let (from, body) = (([127, 0, 0, 2], 7946).into(), PeerMessage::Run(request).encode());
    exec.handle(
        Input::Call(StreamId::accepted(0), &CallNews::Heard { from, body, is_sealed }),
        &mut test.cx(),
    );
    exec.handle(Input::Tick, &mut test.cx());
    (exec, test.out.actions().filter(|action| matches!(action, Action::Run { .. })).count())
}

#[test]
fn an_allowed_command_starts_at_the_next_tick() {
    let (exec, started) = asked_for("uptime", true);
    assert_eq!((exec.report(), started), (Report { requested: 0, running: 1 }, 1));
}

#[test]
fn other_commands_and_unencrypted_requests_start_nothing() {
    for (command, is_sealed) in [("reboot", true), ("uptime", false)] {
        let (exec, started) = asked_for(command, is_sealed);
        assert_eq!((exec.report().running, started), (0, 0), "{command}");
    }
}

#[test]
fn a_request_for_an_unknown_host_is_refused() {
    let (mut exec, mut test) = (Exec::default(), TestCx::new(config()));
    exec.handle(
        Input::Request(CLIENT, request::Exec { node: "nobody".into(), ..request::Exec::default() }),
        &mut test.cx(),
    );
    let [Response::Exec { records, more: None }] = test.responses()[..] else {
        panic!("one response ends it")
    };
    assert!(matches!(records[..], [ExecRecord::Ended(ExecEnd::Refused(_))]));
    assert_eq!(exec.report().requested, 0);
}
