//! Commands that come right after an agent's start, while its replica still opens a log without an owner.

use super::link::{config, give_at};
use villein_core::store::{
    Action, Command, Config, Envelope, Host, Input, Link, LogId, Outcome, Position, Refusal, Status, ToAgent,
    UnownedLog,
};
use villein_core::time::{Duration, Instant};

/// The first one runs the command.
const NAMES: [&str; 2] = ["x", "y"];

const STEP: Duration = Duration::from_millis(50);

fn hosts() -> Vec<Host> {
    let host = |name: &str| Host {
        name: name.into(),
        addr: ([192, 0, 2, 1], 7946).into(),
        zone: "".into(),
        is_alive: true,
    };
    NAMES.map(host).into()
}

fn recover() -> Command {
    Command::Recover { hosts: hosts(), confirmed: None, source: None }
}

/// What a replica reports once it has read such a log.
fn opened() -> [ToAgent; 2] {
    let log = UnownedLog {
        owner: "former".into(),
        log: LogId { store: 1, epoch: 0, nonce: 0 },
        position: Position { term: 1, index: 9 },
        modified: None,
        keys: 1,
        lease_time: Duration::from_secs(3),
        floor: 0,
        first_token: 0,
        size: 3,
    };
    [ToAgent::Unowned(log.into()), ToAgent::Status(Status { id: 7, ..Status::default() })]
}

/// Runs a command while the only log, on the host `holder`, takes this long to open.
fn outcome(command: Command, holder: usize, opening: Duration) -> Outcome {
    let start = Instant::ORIGIN;
    let mut links =
        NAMES.map(|name| Link::new(Config { name: name.into(), ..config() }, [1; 32], None, start));
    give_at(&mut links[holder], start, Input::LogFound);
    let mut actions = give_at(&mut links[0], start, Input::Command(1, command));

    for now in (1..200).map(|step| start + STEP * step) {
        if now == start + opening {
            for message in opened() {
                actions.extend(give_at(&mut links[holder], now, Input::FromReplica(message)));
            }
        }
        actions.extend(give_at(&mut links[0], now, Input::Tick));
        while let Some(action) = actions.pop() {
            match action {
                Action::Done(_, outcome) => return outcome,
                Action::Send { to, bytes } => {
                    let message = Input::Message(Envelope::decode(&bytes).expect("it is valid"));
                    actions.extend(give_at(&mut links[usize::from(to == NAMES[1])], now, message));
                }
                _ => {}
            }
        }
    }
    panic!("the command has not ended");
}

#[test]
fn recovery_waits_for_a_log_that_is_being_opened() {
    for (holder, name) in NAMES.into_iter().enumerate() {
        let outcome = outcome(recover(), holder, Duration::from_secs(1));
        let Outcome::Unconfirmed(plan) = outcome else { panic!("{name}: {outcome:?}") };
        assert_eq!(plan.source.expect("there is a log").host, name);
    }
}

#[test]
fn recovery_never_passes_over_a_log_that_takes_too_long_to_open() {
    for (holder, name) in NAMES.into_iter().enumerate() {
        let expected = Outcome::Refused(Refusal::Busy(name.into()));
        assert_eq!(outcome(recover(), holder, Duration::from_secs(5)), expected);
    }
}

#[test]
fn log_that_is_being_opened_may_be_the_last_copy() {
    for (holder, seconds, is_last) in [(0, 1, true), (0, 5, true), (1, 1, false)] {
        let outcome = outcome(Command::Survey(hosts()), holder, Duration::from_secs(seconds));
        let Outcome::Surveyed(inventory) = outcome else { panic!("{outcome:?}") };
        assert_eq!(inventory.has_last_copy(&NAMES[0].into()), is_last, "{holder}, {seconds} s");
    }
}
