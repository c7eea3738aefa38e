//! The exec feature alone.

use super::{Exec, Input, Report};
use crate::client::exec::{Nonce, Proof, Selector, Statement, hash};
use crate::cx::effect::Effect;
use crate::cx::ids::FileOwner;
use crate::cx::request::Response;
use crate::cx::testing::{CLIENT, TestCx};
use crate::features::exec::runner::{EXEC_HISTORY_WAIT, EXEC_NONCE_LIFETIME};
use crate::io::Action;
use ed25519_dalek::{Signer as _, SigningKey};
use villein_config::entry::exec::{Allowed, AuthorizedKey};
use villein_config::testing::config;
use villein_config::{File, values};
use villein_core::command::Command;
use villein_core::exchange_error::ExchangeError;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::time::Duration;
use villein_model::io::FileContents;
use villein_model::peer::{PeerMessage, Request, trailer};
use villein_model::ssh::{PublicKey, Signature};
use villein_rpc::request;
use villein_rpc::response::{ExecEnd, ExecRecord};

fn allowing(command: &str) -> Allowed {
    values::exec(&File { exec_allow: vec![command.into()], ..File::default() }).expect("the list is valid")
}

/// Another host asks for this command. Returns the feature, and the number of programs that it has started.
fn asked_for(command: &str, is_sealed: bool) -> (Exec, usize) {
    let (mut exec, mut test) =
        (Exec::new([1; 32]), TestCx::new(config().with(|dynamic| dynamic.exec = allowing("uptime"))));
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
    let (mut exec, mut test) = (Exec::new([1; 32]), TestCx::new(config()));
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

/// A host that runs only signed requests, and a caller that does not follow the protocol.
struct Target {
    exec: Exec,
    test: TestCx,
}

impl Target {
    const CALL: StreamId = StreamId::accepted(0);

    fn key() -> (SigningKey, PublicKey) {
        let key = SigningKey::from_bytes(&[1; 32]);
        let public = PublicKey(key.verifying_key().to_bytes());
        (key, public)
    }

    /// The host after a request, with the nonce that it has sent.
    fn challenging(after: Duration) -> (Target, Nonce) {
        let mut exec = allowing("id");
        exec.keys.push(AuthorizedKey { key: Target::key().1, shown: "alice".to_owned() });
        let mut target = Target {
            exec: Exec::new([1; 32]),
            test: TestCx::new(config().with(|dynamic| dynamic.exec = exec)),
        };
        target.test.advance(after);
        let request = Request { node: b"n", from: b"other", user: b"root", command: vec![b"id"], input: b"" };
        target.receive(&trailer::with_can_sign(&PeerMessage::Run(request), true), true);
        let Some(Effect::Command(_, Command::Say { body, .. })) = target.test.effects.pop_back() else {
            panic!("it answers")
        };
        let Some(PeerMessage::Challenge(nonce)) = PeerMessage::decode(&body) else {
            panic!("it asks for a signature")
        };
        (target, nonce)
    }

    fn proof(nonce: &Nonce) -> Box<[u8]> {
        let ((private, key), selector) = (Target::key(), Selector::default());
        let statement = Statement {
            node: b"n",
            nonce,
            user: b"root",
            command: &[b"id"],
            input_hash: &hash(b""),
            selector: &selector,
        };
        let bytes = private.sign(&Signature::signed_data(&statement.message())).to_bytes();
        PeerMessage::Proof(&Proof { selector, signature: Signature { key, bytes } }.encode()).encode()
    }

    fn receive(&mut self, body: &[u8], is_sealed: bool) {
        let news = CallNews::Heard { from: ([127, 0, 0, 2], 7946).into(), body: body.into(), is_sealed };
        self.exec.handle(Input::Call(Target::CALL, &news), &mut self.test.cx());
    }

    /// Asserts how many programs it has started after its tick, and a part of its log.
    #[track_caller]
    fn assert(&mut self, started: usize, logged: &str) {
        self.exec.handle(Input::Tick, &mut self.test.cx());
        let (runs, log) = (
            self.test.out.actions().filter(|action| matches!(action, Action::Run { .. })),
            self.test.printed(),
        );
        assert!(runs.count() == started && log.contains(logged), "{log}");
        assert_eq!(self.exec.deadline(), None, "no nonce is left");
    }
}

#[test]
fn signature_sent_twice_runs_once() {
    let (mut target, nonce) = Target::challenging(Duration::ZERO);
    target.receive(&Target::proof(&nonce), true);
    target.receive(&Target::proof(&nonce), true);
    target.assert(1, "Refused a signature from 127.0.0.2: it is late or replayed");
}

#[test]
fn wrong_signature_spends_the_nonce() {
    let (mut target, nonce) = Target::challenging(Duration::ZERO);
    target.receive(&Target::proof(&[0; 32]), true);
    target.receive(&Target::proof(&nonce), true);
    target.assert(0, "the signature does not match");
}

#[test]
fn late_signature_is_refused_even_before_the_tick() {
    let (mut target, nonce) = Target::challenging(Duration::ZERO);
    assert_eq!(target.exec.deadline(), Some(target.test.clock.now + EXEC_NONCE_LIFETIME));
    target.test.advance(EXEC_NONCE_LIFETIME);
    target.receive(&Target::proof(&nonce), true);
    target.assert(0, "did not arrive in time");
}

#[test]
fn unencrypted_signature_is_refused() {
    let (mut target, nonce) = Target::challenging(Duration::ZERO);
    target.receive(&Target::proof(&nonce), false);
    target.assert(0, "was not encrypted");
}

#[test]
fn lost_call_frees_its_nonce() {
    let (mut target, _) = Target::challenging(Duration::ZERO);
    target
        .exec
        .handle(Input::Call(Target::CALL, &CallNews::Lost(ExchangeError::Closed)), &mut target.test.cx());
    target.assert(0, "disconnected without signing");
}

#[test]
fn restored_memory_issues_another_nonce() {
    assert_ne!(Target::challenging(Duration::ZERO).1, Target::challenging(Duration::from_nanos(1)).1);
}

#[test]
fn request_during_the_read_of_the_key_history_runs_only_if_there_is_no_file() {
    let emptied = Ok(Some(FileContents(Vec::new())));
    for (result, delay, running) in [
        (Ok(None), Duration::ZERO, 1),
        (Ok(None), EXEC_HISTORY_WAIT, 0),
        (emptied, Duration::ZERO, 0),
        (Err("input/output error"), Duration::ZERO, 0),
    ] {
        let mut exec = Exec::new([1; 32]);
        let mut test = TestCx::new(config().with(|dynamic| dynamic.exec = allowing("uptime")));
        test.settings.snapshot_path = Some("snapshot".into());
        exec.handle(Input::ProcessStarted, &mut test.cx());

        let request = Request {
            node: b"n",
            from: b"other",
            user: b"root",
            command: vec![b"uptime".as_slice()],
            input: b"",
        };
        let body = PeerMessage::Run(request).encode();
        let news = CallNews::Heard { from: ([127, 0, 0, 2], 7946).into(), body, is_sealed: true };
        exec.handle(Input::Call(StreamId::accepted(0), &news), &mut test.cx());
        test.clock.now = test.clock.now + delay;
        exec.handle(Input::Tick, &mut test.cx());
        assert_eq!(exec.report().running, 0);

        exec.handle(Input::File(FileOwner::Exec.id(0), &result), &mut test.cx());
        assert_eq!(exec.report().running, running, "{result:?} after {delay:?}");
    }
}

#[test]
fn unreadable_key_history_is_read_again_for_the_next_request() {
    let had_keys = Ok(Some(FileContents(Vec::new())));
    for (result, running) in [(Ok(None), 1), (had_keys, 0), (Err("input/output error"), 0)] {
        let mut exec = Exec::new([1; 32]);
        let mut test = TestCx::new(config().with(|dynamic| dynamic.exec = allowing("uptime")));
        test.settings.snapshot_path = Some("snapshot".into());
        exec.handle(Input::ProcessStarted, &mut test.cx());
        exec.handle(Input::File(FileOwner::Exec.id(0), &Err("too many open files")), &mut test.cx());

        let command = vec![b"uptime".as_slice()];
        let body =
            PeerMessage::Run(Request { node: b"n", from: b"other", user: b"root", command, input: b"" })
                .encode();
        let news = CallNews::Heard { from: ([127, 0, 0, 2], 7946).into(), body, is_sealed: true };
        exec.handle(Input::Call(StreamId::accepted(0), &news), &mut test.cx());
        exec.handle(Input::File(FileOwner::Exec.id(1), &result), &mut test.cx());

        let reads = test.out.actions().filter(|action| matches!(action, Action::File { .. })).count();
        assert_eq!((reads, exec.report().running), (2, running), "{result:?}");
    }
}
