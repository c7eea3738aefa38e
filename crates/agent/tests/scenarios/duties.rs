//! Leases and duties: what clients hear, and when a guard runs.

use crate::lab::Configure;
use crate::lab::cluster::{Cluster, config_of};
use villein_agent::io::Input;
use villein_config::raw::RawDuty;
use villein_config::{File, ServiceManager, Settings};
use villein_core::snapshot::Snapshot;
use villein_core::time::Duration;
use villein_model::io::{
    ChildId, ChildStatus, Conn, ConnEvent, Kill, Printed, Service, ServiceState, Signal,
};
use villein_rpc::framing::{Limits, Objects};
use villein_rpc::request::{Ability, Drain, Ended, Lock, LockState, Resume, Stop};
use villein_rpc::response::{Duties, FromReply, Held, LeaseRecord, ResponseHeader, Stats, Stuck};
use villein_rpc::{Record, Request};

const SEQ: u64 = 7;

fn node(name: &str, number: u8, voters: &[&str]) -> Settings {
    let mut config = config_of(name, number);
    config.node.native = true;
    config.lease_voters = voters.iter().map(|voter| (*voter).into()).collect();
    config
}

/// Agents that vote, after the time for which they abstain. Each has a client with the number of its agent.
fn voters(names: &[&str]) -> Cluster {
    let nodes = (1..).zip(names).map(|(number, name)| node(name, number, names));
    let mut cluster = Cluster::new(nodes.collect::<Vec<Settings>>());
    for at in 0..names.len() {
        if at > 0 {
            cluster.join(at, 0);
        }
        cluster.local_client(at, at as u64);
    }
    cluster.pass(Duration::from_secs(6));
    cluster
}

fn lock(cluster: &mut Cluster, at: usize) {
    let lock = Lock { name: "vip".into(), at_most: 1, wait: true, ..Lock::default() };
    cluster.request(at, at as u64, SEQ, &Request::Lock(lock));
}

/// Records about leases that the client of an agent has got since the last call.
fn heard(cluster: &mut Cluster, at: usize) -> Vec<LeaseRecord> {
    let mut objects = Objects::new(Limits::RESPONSE);
    objects.push(&cluster.take(at, at as u64));
    let mut records = Vec::new();
    while let Some(object) = objects.next_object().expect("the agent follows the protocol") {
        if let Ok(Record::Lease(record)) = Record::decode(object) {
            records.push(record);
        }
    }
    records
}

fn held(cluster: &mut Cluster, at: usize) -> Held {
    match heard(cluster, at).pop() {
        Some(LeaseRecord::Held(held)) => held,
        other => panic!("{at} does not hold it: {other:?}"),
    }
}

/// The error with which the agent answers a request of its client; empty if it does not refuse it.
fn refusal(cluster: &mut Cluster, at: usize, request: &Request) -> String {
    cluster.take(at, at as u64);
    cluster.request(at, at as u64, 1, request);
    let mut objects = Objects::new(Limits::RESPONSE);
    objects.push(&cluster.take(at, at as u64));
    let header = objects.next_object().expect("it is whole").expect("there is an answer");
    ResponseHeader::decode(header).expect("it is a header").error.to_string()
}

/// Body of the answer to a request of an agent's client.
fn answer<T: FromReply>(cluster: &mut Cluster, at: usize, request: &Request) -> T {
    cluster.take(at, at as u64);
    cluster.request(at, at as u64, 1, request);
    let mut objects = Objects::new(Limits::RESPONSE);
    objects.push(&cluster.take(at, at as u64));
    let header = objects.next_object().expect("it is whole").map(ResponseHeader::decode);
    assert!(header.is_some_and(|header| header.is_ok_and(|header| header.error.is_empty())));
    T::from_reply(objects.next_object().expect("it is whole").expect("there is a body"))
        .expect("it is as expected")
}

#[test]
fn a_guard_failure_is_shown_until_an_operator_confirms_the_end() {
    let mut cluster = voters(&["a"]);
    let tell = |cluster: &mut Cluster, state, why: &str| {
        let told = LockState { name: "vip".into(), state, why: why.into(), ..LockState::default() };
        cluster.request(0, 0, SEQ, &Request::LockState(told));
        answer::<Stats>(cluster, 0, &Request::Stats).remove(&b"duties"[..])
    };
    let ended = Request::Ended(Ended { name: "vip".into() });
    let info = tell(&mut cluster, Ability::Unable, "its check fails");
    assert_eq!(info.expect("it has duties")[&b"vip"[..]].to_string(), "its check fails");
    assert!(refusal(&mut cluster, 0, &ended).contains("is not stuck on this host"), "nothing has run");
    tell(&mut cluster, Ability::Stuck, "its stop fails");
    cluster.request(0, 0, SEQ + 1, &ended);
    assert_eq!(heard(&mut cluster, 0), [LeaseRecord::Ended]);
    assert_eq!(tell(&mut cluster, Ability::Able, ""), None);
}

#[test]
fn a_voter_honours_the_grants_that_release_0_3_0_stored() {
    let bound = include_str!("../../../e2e/tests/released/0.3.0/snapshot.leases");
    let longest = include_str!("../../../e2e/tests/released/0.3.0/snapshot.leases.longest");
    let files = [("snapshot.leases", bound), ("snapshot.leases.longest", longest)];
    let mut config = node("a", 1, &["a"]);
    config.snapshot_path = Some("snapshot".into());
    let mut cluster = Cluster::default();
    cluster.start_with(config, files.map(|(path, text)| (path.to_owned(), text.into())).into());
    cluster.local_client(0, 0);
    lock(&mut cluster, 0);

    // A stored grant may last 8 s, although `lease_time` is 5 s.
    cluster.pass(Duration::from_millis(7900));
    assert!(!heard(&mut cluster, 0).iter().any(|record| matches!(record, LeaseRecord::Held(_))));
    // The simulated clock is a month behind the stored bound, so only the file can raise the token above it.
    cluster.pass(Duration::from_secs(4));
    assert!(held(&mut cluster, 0).number >= 1_798_280_331_065_536);
}

#[test]
fn every_host_shows_why_a_duty_has_no_holder() {
    let duty = |number| RawDuty {
        name: Some(format!("d{number}").into()),
        run: Some("x".into()),
        ..RawDuty::default()
    };
    let mut nodes: Vec<Settings> =
        (1..).zip(["a", "b", "c", "d"]).map(|(at, name)| node(name, at, &["a"])).collect();
    nodes[1].add_entries(File { duties: (0..7).map(duty).collect(), ..File::default() });
    nodes[2].add_entries(File { duties: vec![duty(0)], ..File::default() });
    let mut cluster = Cluster::new(nodes);
    for at in 1..4 {
        cluster.join(at, 0);
        cluster.local_client(at, at as u64);
    }
    let tell = |cluster: &mut Cluster, at: usize, state, why: &str| {
        let told = LockState { name: "d0".into(), state, why: why.into(), ..LockState::default() };
        cluster.request(at, at as u64, SEQ, &Request::LockState(told));
    };
    let listed = |cluster: &mut Cluster, seconds| {
        cluster.pass(Duration::from_secs(seconds));
        answer::<Duties>(cluster, 3, &Request::Duties).leases
    };
    tell(&mut cluster, 1, Ability::Unable, "its check fails");
    tell(&mut cluster, 2, Ability::Unable, "its check fails");
    let all = listed(&mut cluster, 400);
    assert_eq!((all.len(), &*all[0].why.to_string()), (7, "on b and c, its check fails"));
    tell(&mut cluster, 2, Ability::Stuck, "its stop fails");
    cluster.request(1, 1, 1, &Request::Drain(Drain { off: false, seconds: 0 }));
    let all = listed(&mut cluster, 1);
    assert_eq!(all[0].stuck, [Stuck { node: "c".into(), why: "its stop fails".into() }]);
    assert!(all[6].why.starts_with(b"on b, the host is out of service"), "{all:?}");
    cluster.hosts[1].side = 1;
    assert_eq!(listed(&mut cluster, 400)[6].why.to_string(), "on b, the agent has failed");
}

#[test]
fn the_log_warns_of_a_missing_voter_and_of_one_without_a_disk() {
    let names = ["a", "b", "cc"];
    let mut cluster = Cluster::new([node("a", 1, &names), lasting("b", 2, &names), node("c", 3, &names)]);
    cluster.join(1, 0);
    cluster.join(2, 0);
    let counts =
        |cluster: &Cluster, text: &str| [0, 1, 2].map(|at| cluster.hosts[at].printed.matches(text).count());
    cluster.pass(Duration::from_secs(50));
    assert_eq!(counts(&cluster, "set snapshot_path"), [1, 0, 0]);
    assert_eq!(counts(&cluster, "is missing"), [0; 3]);
    cluster.pass(Duration::from_secs(15));
    assert_eq!(counts(&cluster, "[WARN] agent: voter cc is missing: no member has that name"), [1; 3]);
    cluster.pass(Duration::from_mins(5));
    assert_eq!(counts(&cluster, "is missing"), [1; 3]);
}

#[test]
fn a_released_lease_goes_to_the_next_host() {
    let mut cluster = voters(&["a", "b", "c"]);
    lock(&mut cluster, 0);
    let first = held(&mut cluster, 0);
    assert_eq!(first.farewell.len(), 2, "one packet for each other voter");
    lock(&mut cluster, 1);
    assert_eq!(heard(&mut cluster, 1), [LeaseRecord::Taken { waits: true, why: "a holds it".into() }]);
    cluster.pass(Duration::from_secs(20));
    assert!(held(&mut cluster, 0).until > first.until + 15_000_000_000, "it is extended");
    cluster.request(0, 0, SEQ + 1, &Request::Stop(Stop { stop: SEQ }));
    assert!(held(&mut cluster, 1).number > first.number);

    let info =
        |cluster: &mut Cluster, at| answer::<Stats>(cluster, at, &Request::Stats).remove(&b"duties"[..]);
    assert_eq!(info(&mut cluster, 0), None);
    assert!(info(&mut cluster, 1).is_some_and(|duties| duties[&b"vip"[..]].starts_with(b"held, lease ")));

    let listed = answer::<Duties>(&mut cluster, 2, &Request::Duties);
    assert_eq!((&*listed.leases[0].name, &*listed.leases[0].holders[0].node), (&b"vip"[..], &b"b"[..]));
    assert!(listed.voters.iter().all(|voter| voter.votes), "{listed:?}");
}

#[test]
fn a_newcomer_that_is_its_own_voter_gets_no_lease_and_blocks_none() {
    let mut cluster = voters(&["a", "b", "c"]);
    let newcomer = cluster.start(node("d", 4, &["d"]), Snapshot::default());
    cluster.join(newcomer, 0);
    cluster.local_client(newcomer, newcomer as u64);
    lock(&mut cluster, newcomer);
    cluster.pass(Duration::from_secs(20));
    assert!(!heard(&mut cluster, newcomer).iter().any(|record| matches!(record, LeaseRecord::Held(_))));

    lock(&mut cluster, 0);
    held(&mut cluster, 0);
}

#[test]
fn a_voter_skips_the_tokens_of_a_list_whose_voter_started_later() {
    let mut cluster = voters(&["a"]);
    for (name, number) in [("b", 2), ("c", 3)] {
        cluster.start(node(name, number, &["b"]), Snapshot::default());
    }
    cluster.join(2, 1);
    cluster.local_client(1, 1);
    cluster.pass(Duration::from_secs(6));
    lock(&mut cluster, 1);
    let other = held(&mut cluster, 1);
    cluster.join(0, 1);
    cluster.pass(Duration::from_secs(1));

    // The announcements of the other list expire after 150 s.
    cluster.hosts[0].side = 1;
    lock(&mut cluster, 0);
    cluster.pass(Duration::from_secs(170));
    assert!(held(&mut cluster, 0).number > other.number);
}

#[test]
fn a_partitioned_holder_stops_before_another_one_begins() {
    let mut cluster = voters(&["a", "b", "c"]);
    lock(&mut cluster, 0);
    let last = held(&mut cluster, 0);
    lock(&mut cluster, 1);
    cluster.hosts[0].side = 1;
    cluster.pass(Duration::from_nanos(last.stop - 6_000_000_000));
    let told = heard(&mut cluster, 0);
    assert!(
        matches!(&told[..], [LeaseRecord::End(why)] if why.to_string().contains("no quorum")),
        "{told:?}"
    );
    assert_eq!(heard(&mut cluster, 1), [LeaseRecord::Taken { waits: true, why: "a holds it".into() }]);
    cluster.pass(Duration::from_secs(3));
    assert!(held(&mut cluster, 1).number > last.number);
}

#[test]
fn a_lease_whose_client_is_gone_expires() {
    let mut cluster = voters(&["a", "b", "c"]);
    lock(&mut cluster, 0);
    held(&mut cluster, 0);
    lock(&mut cluster, 1);
    heard(&mut cluster, 1);
    cluster.give(0, Input::Conn { conn: Conn::Rpc(0), event: ConnEvent::Failed("reset") });
    cluster.pass(Duration::from_secs(4));
    assert_eq!(heard(&mut cluster, 1), [], "something may still run under it");
    cluster.pass(Duration::from_secs(3));
    held(&mut cluster, 1);
}

#[test]
fn a_duty_has_a_guard_while_the_host_is_in_service() {
    let mut config = node("a", 1, &["a"]);
    let vip = RawDuty { name: Some("vip".into()), run: Some("hold 10.0.0.1".into()), ..RawDuty::default() };
    config.add_entries(File { duties: vec![vip], ..File::default() });
    let mut cluster = Cluster::new([config]);
    cluster.local_client(0, 0);
    let (id, program) = cluster.hosts[0].programs.pop().expect("the guard runs");
    let words: Vec<String> =
        program.words.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect();
    assert!(program.prints && words[1] == "lock-guard", "{words:?}");
    assert!(words.ends_with(&["vip", "/bin/sh", "-c", "hold 10.0.0.1"].map(str::to_owned)), "{words:?}");

    let drain = |off| Request::Drain(Drain { off, seconds: 0 });
    cluster.request(0, 0, 1, &drain(false));
    cluster.pass(Duration::from_secs(1));
    assert_eq!(cluster.hosts[0].killed, [(id, Kill::Politely)]);
    end(&mut cluster, id);
    cluster.pass(Duration::from_mins(10));
    assert!(cluster.hosts[0].programs.is_empty(), "it is drained");
    cluster.request(0, 0, 2, &drain(true));
    cluster.pass(Duration::from_secs(1));
    let (id, _) = cluster.hosts[0].programs.pop().expect("a new guard runs");

    // One that ends by itself is started again, after ever longer pauses.
    end(&mut cluster, id);
    assert!(cluster.hosts[0].programs.is_empty());
    cluster.pass(Duration::from_secs(1));
    let (id, _) = cluster.hosts[0].programs.pop().expect("it is offered again");
    end(&mut cluster, id);
    cluster.pass(Duration::from_secs(1));
    assert!(cluster.hosts[0].programs.is_empty());
    cluster.pass(Duration::from_secs(1));
    assert_eq!(cluster.hosts[0].programs.len(), 1);
}

#[test]
fn a_killed_guard_is_replaced_at_once_also_on_a_drained_host() {
    let (mut cluster, mut id) = holder();
    for is_drained in [false, false, false, true, true] {
        cluster.request(0, 0, 1, &Request::Drain(Drain { off: !is_drained, seconds: 0 }));
        cluster.pass(Duration::from_secs(2));
        let (status, output) = (ChildStatus::Exited(137), Printed::default());
        cluster.give(0, Input::ProgramEnded { id, status, output, errors: output });
        cluster.pass(Duration::from_millis(1));
        let (next, program) = cluster.hosts[0].programs.pop().expect("another guard runs");
        let order = program.env.iter().find_map(|(_, value)| villein_config::guard::GuardSpec::decode(value));
        assert_eq!(order.map(|order| order.only_clears), Some(is_drained));
        id = next;
    }
    end(&mut cluster, id);
    cluster.pass(Duration::from_mins(1));
    assert!(cluster.hosts[0].programs.is_empty());
}

#[test]
fn a_duty_keeps_its_guard_over_an_agent_restart() {
    const FOLDER: &[u8] = b"/run/villein/a-1";
    let mut config = node("a", 1, &["a"]);
    let vip = RawDuty { name: Some("vip".into()), run: Some("hold 10.0.0.1".into()), ..RawDuty::default() };
    config.add_entries(File { duties: vec![vip], ..File::default() });
    config.process_env.run_files = FOLDER.into();
    let mut cluster = Cluster::new([]);
    let at = cluster.add(config, Snapshot::default());
    let file = villein_config::guard::guard_file(FOLDER, b"vip").display().to_string();
    cluster.hosts[at].files.insert(file.clone(), "a guard".into());
    cluster.hosts[at].locked.insert(file);
    cluster.begin(at);
    cluster.pass(Duration::from_secs(10));
    assert!(cluster.hosts[at].programs.is_empty(), "an earlier agent has started one, which lives");

    // It was for the duty as that was configured before.
    cluster.local_client(at, 0);
    let lock = Lock { name: "vip".into(), at_most: 1, wait: true, duty: 1, ..Lock::default() };
    cluster.request(at, 0, SEQ, &Request::Lock(lock));
    cluster.pass(Duration::from_secs(1));
    let told = heard(&mut cluster, at);
    assert!(told.contains(&LeaseRecord::Quit("the duty's configuration has changed".into())), "{told:?}");
    cluster.hosts[at].locked.clear();
    cluster.pass(Duration::from_secs(1));
    assert!(cluster.hosts[at].programs.is_empty(), "it still ends");
    cluster.give(at, Input::Conn { conn: Conn::Rpc(0), event: ConnEvent::End });
    cluster.pass(Duration::from_secs(1));
    assert_eq!(cluster.hosts[at].programs.len(), 1);
}

#[test]
fn a_lease_survives_an_agent_restart() {
    let mut cluster = voters(&["a", "b", "c"]);
    lock(&mut cluster, 0);
    let held = held(&mut cluster, 0);
    assert_eq!(held.voters.len(), 3);
    cluster.pass(Duration::from_millis(100));
    cluster.give(0, Input::Conn { conn: Conn::Rpc(0), event: ConnEvent::End });
    cluster.local_client(0, 0);
    let Held { number, life, place, ballot, until, voters, .. } = held;
    let resume = Resume { number, life, place, ballot, until, voters };
    let wish = Lock { name: "vip".into(), at_most: 1, wait: true, ..Lock::default() };
    let request = |resume| Request::Lock(Lock { resume: Some(resume), ..wish.clone() });
    cluster.request(0, 0, SEQ, &request(resume.clone()));
    let told = self::held(&mut cluster, 0);
    assert_eq!((told.number, told.life), (number, life));
    assert!(told.until > until);
    // Other voters know nothing of it.
    let others = Resume { voters: resume.voters[..1].to_vec(), ..resume };
    cluster.local_client(1, 1);
    cluster.request(1, 1, SEQ, &request(others));
    assert!(matches!(heard(&mut cluster, 1)[..], [LeaseRecord::Refused(_)]));
}

/// Settings of a voter that has a snapshot and a run folder.
fn lasting(name: &str, number: u8, voters: &[&str]) -> Settings {
    let mut config = node(name, number, voters);
    config.snapshot_path = Some(format!("/{name}").into());
    "one".clone_into(&mut config.process_env.boot);
    config.process_env.run_files = format!("/run/villein/{name}").as_str().into();
    config
}

/// Replaces an agent by the next one on its host, which knows nobody. Returns the place of that one.
fn replace(cluster: &mut Cluster, at: usize, config: Settings) -> usize {
    cluster.give(at, Input::Signal(Signal::Terminate));
    assert_eq!(cluster.hosts[at].exit, Some(1));
    let next = cluster.add(config, Snapshot::default());
    cluster.hosts[next].files = cluster.hosts[at].files.clone();
    cluster.begin(next);
    next
}

/// All agents are replaced at once, so no voter knows where another one is, or the holder.
#[test]
fn a_lease_outlives_all_agents_that_know_of_it() {
    const NAMES: [&str; 3] = ["a", "b", "c"];
    let config = |at: usize| lasting(NAMES[at], at as u8 + 1, &NAMES);
    let mut cluster = Cluster::new((0..3).map(config));
    cluster.join(1, 0);
    cluster.join(2, 0);
    cluster.pass(Duration::from_secs(10));
    cluster.local_client(0, 0);
    lock(&mut cluster, 0);
    let before = held(&mut cluster, 0);
    assert_eq!((&*before.boot, &*before.folder), (&b"one"[..], &b"/run/villein/a"[..]));

    let next: Vec<usize> = (0..3).map(|at| replace(&mut cluster, at, config(at))).collect();
    assert!(!cluster.hosts[next[1]].files.keys().any(|path| path.ends_with("votes")), "it was taken away");
    cluster.pass(Duration::from_secs(1));
    let Held { number, life, place, ballot, until, voters, .. } = before.clone();
    let resume = Some(Resume { number, life, place, ballot, until, voters });
    let again = Lock { name: "vip".into(), at_most: 1, wait: true, resume, ..Lock::default() };
    cluster.local_client(next[0], next[0] as u64);
    cluster.request(next[0], next[0] as u64, SEQ, &Request::Lock(again));
    let after = held(&mut cluster, next[0]);
    assert!(after.number == number && after.until > until, "{after:?}");
    // Another host does not get it meanwhile.
    cluster.local_client(next[1], next[1] as u64);
    lock(&mut cluster, next[1]);
    cluster.pass(Duration::from_secs(20));
    assert!(!heard(&mut cluster, next[1]).iter().any(|record| matches!(record, LeaseRecord::Held(_))));
    assert!(held(&mut cluster, next[0]).until > after.until);
}

/// The first request of a host that has just started has a ballot above the voter's bound.
#[test]
fn a_voter_that_restarts_while_it_saves_its_bound_does_not_abstain() {
    let config = || lasting("a", 1, &["a"]);
    let mut cluster = Cluster::new([config()]);
    cluster.pass(Duration::from_mins(10));
    let asker = cluster.start(lasting("b", 2, &["a"]), Snapshot::default());
    cluster.join(asker, 0);
    cluster.pass(Duration::from_secs(1));
    cluster.hosts[0].hung_until = cluster.now + Duration::from_millis(200);
    cluster.local_client(asker, asker as u64);
    lock(&mut cluster, asker);
    cluster.give(0, Input::Signal(Signal::Terminate));
    assert_eq!(cluster.hosts[0].exit, None);
    cluster.pass(Duration::from_millis(300));
    assert_eq!(cluster.hosts[0].exit, Some(1));

    let next = cluster.add(config(), Snapshot::default());
    cluster.hosts[next].files = cluster.hosts[0].files.clone();
    cluster.begin(next);
    cluster.join(next, asker);
    cluster.take(asker, asker as u64);
    cluster.pass(Duration::from_secs(3));
    held(&mut cluster, asker);
}

/// A host with a duty under systemd. Returns the guard too.
fn holder() -> (Cluster, ChildId) {
    let mut config = node("a", 1, &["a"]);
    let vip = RawDuty { name: Some("vip".into()), run: Some("hold 10.0.0.1".into()), ..RawDuty::default() };
    config.add_entries(File { duties: vec![vip], ..File::default() });
    config.service_manager = Some(ServiceManager { watchdog: None });
    let service = Service { unit: "villein.service".to_owned(), is_of_user: false };
    config.process_env.service = Some(service);
    let mut cluster = Cluster::new([config]);
    cluster.local_client(0, 0);
    let (guard, _) = cluster.hosts[0].programs.pop().expect("the guard runs");
    (cluster, guard)
}

fn answer_of_systemd(cluster: &mut Cluster, answer: &[u8]) {
    let (id, program) = cluster.hosts[0].programs.pop().expect("systemd is asked");
    assert!(program.words.ends_with(&[b"--system".to_vec(), b"villein.service".to_vec()]), "{program:?}");
    let output = Printed { first: answer, last: b"", total: answer.len() as u64 };
    let (status, errors) = (ChildStatus::Exited(0), Printed::default());
    cluster.give(0, Input::ProgramEnded { id, status, output, errors });
}

#[test]
fn an_agent_leaves_when_its_duties_have_ended() {
    let (mut cluster, guard) = holder();
    cluster.pass(Duration::from_secs(6));
    lock(&mut cluster, 0);
    held(&mut cluster, 0);
    cluster.hosts[0].notified.clear();
    cluster.give(0, Input::Signal(Signal::Interrupt));
    assert_eq!(cluster.hosts[0].killed, []);
    answer_of_systemd(&mut cluster, b"KillMode=process\n349 villein.service stop running\n");
    assert_eq!(cluster.hosts[0].killed, [(guard, Kill::Politely)]);
    let told = heard(&mut cluster, 0);
    assert_eq!(told, [LeaseRecord::End("the local agent is stopping".into())]);

    // It goes on as long as that takes, and with it the lease.
    let patience = ServiceState::Patience(Duration::from_secs(30));
    cluster.pass(Duration::from_secs(25));
    let asked: Vec<_> = cluster.hosts[0].notified.drain(..).map(|(_, states)| states).collect();
    assert_eq!(asked, [vec![ServiceState::Clearing, patience], vec![patience], vec![patience]]);
    held(&mut cluster, 0);
    end(&mut cluster, guard);
    assert_eq!(cluster.hosts[0].exit, None, "a client has not given its lease back");
    cluster.request(0, 0, SEQ + 1, &Request::Stop(Stop { stop: SEQ }));
    cluster.pass(Duration::from_secs(3));
    assert_eq!(cluster.hosts[0].exit, Some(0));
    assert!(!cluster.hosts[0].printed.contains("may still be running"));
}

#[test]
fn a_leave_does_not_wait_for_duties_for_ever() {
    let (mut cluster, guard) = holder();
    cluster.give(0, Input::Signal(Signal::Interrupt));
    let (question, _) = cluster.hosts[0].programs.pop().expect("systemd is asked");
    cluster.pass(Duration::from_secs(6));
    assert_eq!(cluster.hosts[0].killed, [(question, Kill::AtOnce), (guard, Kill::Politely)]);
    cluster.pass(Duration::from_mins(9));
    assert_eq!(cluster.hosts[0].exit, None, "{}", cluster.hosts[0].printed);
    cluster.pass(Duration::from_mins(2));
    assert_eq!(cluster.hosts[0].exit, Some(0));
    assert!(
        cluster.hosts[0]
            .printed
            .contains("[ERR] agent: may still be running on this host: vip; the lease will expire")
    );

    // What cannot be ended gets a minute.
    let (mut cluster, _) = holder();
    let told = LockState {
        name: "vip".into(),
        duty: 1,
        state: Ability::Stuck,
        why: "no".into(),
        ..LockState::default()
    };
    cluster.request(0, 0, 1, &Request::LockState(told));
    cluster.give(0, Input::Signal(Signal::Interrupt));
    answer_of_systemd(&mut cluster, b"KillMode=process\n");
    cluster.pass(Duration::from_secs(58));
    assert_eq!(cluster.hosts[0].exit, None);
    cluster.pass(Duration::from_secs(7));
    assert_eq!(cluster.hosts[0].exit, Some(0));

    // Whoever does not want to wait says it twice.
    let (mut cluster, _) = holder();
    cluster.give(0, Input::Signal(Signal::Interrupt));
    answer_of_systemd(&mut cluster, b"KillMode=process\n");
    cluster.give(0, Input::Signal(Signal::Interrupt));
    assert_eq!(cluster.hosts[0].exit, Some(1));
}

fn end(cluster: &mut Cluster, id: ChildId) {
    let (status, output) = (ChildStatus::Exited(1), Printed::default());
    cluster.give(0, Input::ProgramEnded { id, status, output, errors: output });
}

#[test]
fn locks_leave_a_lease_for_each_duty() {
    let duty = RawDuty { name: Some("vip".into()), run: Some("serve".into()), ..RawDuty::default() };
    let cluster =
        &mut Cluster::new(
            [node("a", 1, &["a"]).with_entries(File { duties: vec![duty], ..File::default() })],
        );
    cluster.local_client(0, 0);
    cluster.pass(Duration::from_secs(6));
    for number in 0..256 {
        let lock = Lock { name: format!("job-{number}").into(), at_most: 1, wait: true, ..Lock::default() };
        cluster.request(0, 0, 100 + number, &Request::Lock(lock));
    }
    lock(cluster, 0);
    cluster.pass(Duration::from_secs(1));
    let refusals = heard(cluster, 0).into_iter().filter_map(|record| match record {
        LeaseRecord::Refused(why) => Some(why.to_string()),
        _ => None,
    });
    assert_eq!(
        refusals.collect::<Vec<_>>(),
        ["this host has too many locks, and keeps the last leases for its duties"]
    );
}
