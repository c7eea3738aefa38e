//! Output on the console from the start to the exit.

mod notify;
mod reload;
mod reload_command;

use crate::lab::cluster::{Cluster, config_of};
use crate::lab::{Lab, config, lingering_config};
use std::net::SocketAddr;
use villein_agent::io::Input;
use villein_config::Settings;
use villein_core::note::Level;
use villein_core::snapshot::Snapshot;
use villein_core::time::Duration;
use villein_model::io::{Lookup, Signal, Sink};
use villein_rpc::Request;
use villein_rpc::request::UserEvent;

const BANNER: &str = "==> Serf agent running!
                      Node name: 'alpha'
                      Bind addr: '127.0.0.1:7946'
                       RPC addr: '127.0.0.1:7373'
                      Encrypted: false
                       Snapshot: false
                        Profile: lan
                        Runtime: none
    Message Compression Enabled: true
";

const STREAMING: &str = "
==> Log data will now stream in as it occurs:

";

#[test]
fn a_plain_start() {
    let lab = Lab::new(config());
    let log = "    2026/11/22 20:08:16 [INFO] agent: Serf agent starting
    2026/11/22 20:08:16 [INFO] serf: EventMemberJoin: alpha 127.0.0.1
";
    assert_eq!(lab.printed, format!("{BANNER}{STREAMING}{log}"));
}

#[test]
fn the_banner_shows_what_is_configured() {
    let mut config = config();
    config.advertise_text = Some("192.0.2.9:7946".to_owned());
    config.profile_name = "wan".to_owned();
    config.runtime_name = "glommio".to_owned();
    config.node.compression = false;
    config.discover = Some(villein_config::Discover {
        cluster: "demo".to_owned(),
        host_name: "vm".to_owned(),
        families: Vec::new(),
    });
    config.start_lines = vec![(Level::Warn, "odd\nname".to_owned())];
    let lab = Lab::new(config);
    let wanted = "==> Serf agent running!
                      Node name: 'alpha'
                      Bind addr: '127.0.0.1:7946'
    Advertise addr: '192.0.2.9:7946'
                       RPC addr: '127.0.0.1:7373'
                      Encrypted: false
                       Snapshot: false
                        Profile: wan
                        Runtime: glommio
    Message Compression Enabled: false
                   mDNS cluster: demo
";
    assert!(lab.printed.starts_with(wanted), "{}", lab.printed);
    assert!(lab.printed.contains("[WARN] agent: odd\\nname\n"), "{}", lab.printed);
}

#[test]
fn a_failed_start_join_shows_the_log_and_the_error() {
    let mut config = config();
    config.start_join = vec!["127.0.0.9".to_owned(), "127.0.0.8:1".to_owned(), "nobody".to_owned()];
    let mut lab = Lab::new(config);
    assert_eq!(lab.printed, format!("{BANNER}==> Joining cluster...(replay: false)\n"));
    let (id, host, port, _) = lab.resolving.pop().expect("the name is looked up");
    assert_eq!((host.as_str(), port), ("nobody", 7946));
    let mark = lab.printed.len();
    lab.give(Input::Resolved { id, result: Err("lookup nobody: no such host") });
    let bullets = "\
\t* Failed to join 127.0.0.9: dial tcp 127.0.0.9:7946: connect: connection refused
\t* Failed to join 127.0.0.8: dial tcp 127.0.0.8:1: connect: connection refused
\t* Failed to resolve nobody: lookup nobody: no such host
";
    let log = lab.log_since(mark) + "\n";
    assert!(log.contains("[INFO] agent: Serf agent starting\n"), "{log}");
    assert!(log.contains("[INFO] agent: joining: [127.0.0.9 127.0.0.8:1 nobody] replay: false\n"), "{log}");
    assert!(log.contains("[WARN] agent: error joining: 3 errors occurred:\n"), "{log}");
    assert!(log.ends_with(&format!("==> 3 errors occurred:\n{bullets}\n\n")), "{log}");
    assert_eq!(lab.exit, Some(1));
}

#[test]
fn a_start_join_that_works_is_counted() {
    let mut config = config();
    // This is the agent's own address. A successful join of itself counts.
    config.start_join = vec!["127.0.0.1".to_owned()];
    config.replay_on_join = true;
    let mut lab = Lab::new(config);
    lab.pass(Duration::from_secs(1));
    let joined = "    Join completed. Synced with 1 initial agents\n";
    let wanted = format!("{BANNER}==> Joining cluster...(replay: true)\n{joined}{STREAMING}");
    assert!(lab.printed.starts_with(&wanted), "{}", lab.printed);
    assert!(lab.printed.contains("[INFO] agent: joining: [127.0.0.1] replay: true\n"), "{}", lab.printed);
    assert!(lab.printed.contains("[INFO] agent: joined: 1 nodes\n"), "{}", lab.printed);
}

#[test]
fn an_unreachable_seed_is_logged_also_when_another_one_works() {
    let mut config = config();
    config.dynamic.log_level = Level::Debug;
    config.retry_join = ["typo", "127.0.0.9", "127.0.0.1"].map(str::to_owned).to_vec();
    let mut lab = Lab::new(config);
    let fail = |lab: &mut Lab| {
        let (id, ..) = lab.resolving.pop().expect("the name is looked up");
        lab.give(Input::Resolved { id, result: Err("lookup typo: no such host") });
    };
    fail(&mut lab);
    lab.pass(Duration::from_secs(1));
    let unresolved = "memberlist: Failed to resolve typo: lookup typo: no such host\n";
    let refused = "[DEBUG] memberlist: Failed to join 127.0.0.9: dial tcp 127.0.0.9:7946: connect: connection refused\n";
    assert!(lab.printed.contains(&format!("[WARN] {unresolved}")), "{}", lab.printed);
    assert!(lab.printed.contains(refused), "{}", lab.printed);
    assert!(lab.printed.contains("[INFO] agent: joined: 1 nodes\n"), "{}", lab.printed);

    // The agent checks its seeds for ever, but does not repeat a warning.
    lab.pass(Duration::from_mins(1));
    fail(&mut lab);
    lab.pass(Duration::from_secs(1));
    assert_eq!(lab.printed.matches("[WARN] ").count(), 1, "{}", lab.printed);
}

#[test]
fn the_retry_join_ends_after_its_attempts() {
    let mut config = config();
    config.retry_join = vec!["127.0.0.2".to_owned()];
    config.retry_interval = Duration::from_secs(1);
    config.retry_max = 2;
    let mut lab = Lab::new(config);
    lab.pass(Duration::from_millis(2500));
    assert_eq!(lab.printed.matches("[INFO] agent: Joining cluster...(replay: false)\n").count(), 3);
    assert_eq!(lab.printed.matches("\n\n, retrying in 1s\n").count(), 2, "{}", lab.printed);
    let end = "[ERR] agent: maximum retry join attempts made, exiting
[INFO] agent: requesting serf shutdown
[WARN] serf: Shutdown without a Leave
[INFO] agent: shutdown complete";
    assert!(lab.log_since(0).ends_with(end), "{}", lab.printed);
    assert_eq!(lab.exit, Some(1));
}

#[test]
fn intervals_are_shown_in_minutes() {
    let mut config = config();
    config.retry_join = vec!["127.0.0.2".to_owned()];
    config.retry_interval = Duration::from_secs(90);
    let lab = Lab::new(config);
    assert!(lab.printed.contains("\n\n, retrying in 1m30s\n"), "{}", lab.printed);
}

#[test]
fn an_interrupt_leaves() {
    let mut lab = Lab::new(lingering_config());
    let mark = lab.printed.len();
    lab.signal(Signal::Interrupt);
    lab.signal(Signal::Hangup);
    lab.pass(Duration::from_secs(3));
    let log = lab.log_since(mark);
    let wanted = "==> Caught signal: interrupt
==> Gracefully shutting down agent...
[INFO] agent: requesting graceful leave from Serf
[INFO] serf: EventMemberLeave: alpha 127.0.0.1
";
    assert!(log.starts_with(wanted), "{log}");
    assert!(
        log.ends_with("[INFO] agent: requesting serf shutdown\n[INFO] agent: shutdown complete"),
        "{log}"
    );
    assert_eq!(lab.exit, Some(0));
    lab.signal(Signal::Interrupt);
    assert_eq!(lab.agent.deadline(), None);
}

#[test]
fn a_second_signal_ends_the_leave() {
    let mut lab = Lab::new(lingering_config());
    lab.signal(Signal::Interrupt);
    assert_eq!(lab.exit, None);
    let mark = lab.printed.len();
    lab.signal(Signal::Terminate);
    assert_eq!(
        lab.log_since(mark),
        "[INFO] agent: requesting serf shutdown\n[WARN] serf: Shutdown without a Leave\n[INFO] agent: shutdown complete"
    );
    assert_eq!(lab.exit, Some(1));
}

#[test]
fn terminate_and_hangup() {
    let mut lab = Lab::new(config());
    let mark = lab.printed.len();
    lab.signal(Signal::Hangup);
    assert_eq!(lab.log_since(mark), "==> Caught signal: hangup\n==> Reloading configuration...");
    assert_eq!(lab.config_wanted, [Vec::<std::path::PathBuf>::new()], "flags are the only source");
    lab.give(Input::ConfigRead(Ok(Vec::new().into())));
    lab.signal(Signal::Terminate);
    assert_eq!(lab.exit, Some(1));
    assert!(lab.printed.contains("==> Caught signal: terminated\n"), "{}", lab.printed);

    let mut config = lingering_config();
    config.dynamic.leave_on_terminate = true;
    let mut lab = Lab::new(config);
    lab.signal(Signal::Terminate);
    assert_eq!(lab.exit, None);
    lab.pass(Duration::from_secs(3));
    assert_eq!(lab.exit, Some(0));
}

#[test]
fn a_signal_during_the_start_join_leaves() {
    let mut config = config();
    config.start_join = vec!["slow.example".to_owned()];
    let mut lab = Lab::new(config);
    lab.signal(Signal::Interrupt);
    let (id, ..) = lab.resolving.pop().expect("the name is looked up");
    lab.give(Input::Resolved { id, result: Err("lookup slow.example: no such host") });
    lab.pass(Duration::from_secs(3));
    assert_eq!(lab.exit, Some(0), "the failed join does not matter any more: {}", lab.printed);
    assert!(lab.printed.contains("[INFO] agent: Serf agent starting\n"), "{}", lab.printed);
}

#[test]
fn a_skipped_leave_ends_at_once() {
    let mut config = config();
    config.dynamic.skip_leave_on_interrupt = true;
    let mut lab = Lab::new(config);
    lab.signal(Signal::Interrupt);
    assert_eq!(lab.exit, Some(1));
    assert!(lab.printed.contains("[WARN] serf: Shutdown without a Leave\n"));
}

#[test]
fn a_leave_over_slow_links_is_waited_for() {
    // The wait at the end of a leave is alone longer than the 3 s that are allowed after a signal.
    let leave = |profile: &str| {
        let mut config = lingering_config();
        config.profile_name = profile.to_owned();
        config.node.leave_propagate_delay = Duration::from_secs(4);
        let mut lab = Lab::new(config);
        lab.signal(Signal::Interrupt);
        lab.pass(Duration::from_secs(20));
        (lab.exit, lab.printed.contains("Shutdown without a Leave"))
    };
    assert_eq!(leave("lan"), (Some(1), true));
    assert_eq!(leave("wan"), (Some(0), false));
}

#[test]
fn tags_that_hide_each_other_are_logged() {
    let mut config = config();
    config.node.tags = [("a-b".into(), "1".into()), ("a.b".into(), "2".into())].into();
    let lab = Lab::new(config);
    assert!(lab.printed.contains("[WARN] agent: tag 'a-b' is hidden from handlers"), "{}", lab.printed);
}

#[test]
fn metrics_of_the_last_minute_are_shown_on_demand() {
    let mut lab = Lab::with_clients([1]);
    lab.signal(Signal::User1);
    assert_eq!(lab.printed_errors, "", "no interval is over yet");
    lab.pass(Duration::from_secs(12));
    lab.signal(Signal::User1);
    for wanted in [
        "[C] 'serf-agent.agent.ipc.accept': Count: 1 Sum: 1.000 LastUpdated: 2026-11-22 20:08:16 +0000 UTC m=+0.000000000\n",
        "[C] 'serf-agent.agent.ipc.command': Count: 1 ",
        "[C] 'serf-agent.serf.member.join': Count: 1 ",
        "[2026-11-22 20:08:10 +0000 UTC][C] ",
        "[G] 'serf-agent.serf.members.alive': 1.000\n",
    ] {
        assert!(lab.printed_errors.contains(wanted), "{wanted}: {}", lab.printed_errors);
    }
}

#[test]
fn accept_failures_are_logged_a_few_times() {
    let mut lab = Lab::new(config());
    let why = "too many open files";
    for is_client in [true, false].repeat(1000) {
        lab.give(Input::AcceptFailed { is_client, why });
    }
    for line in ["agent.ipc: Failed to accept client", "memberlist: Error accepting TCP connection"] {
        let times = lab.printed.matches(&format!("[ERR] {line}: {why}\n")).count();
        assert!((1..100).contains(&times), "{times} times: {line}");
    }
}

#[test]
fn sinks_are_flushed_within_a_second_and_a_failure_is_logged_once() {
    let mut config = config();
    config.metric_sinks = vec![Sink::Statsd];
    let mut lab = Lab::new(config);
    lab.pass(Duration::from_secs(2));
    let reported =
        |lab: &Lab| lab.reported.iter().map(|(_, bytes)| String::from_utf8_lossy(bytes)).collect::<String>();
    let text = reported(&lab);
    assert!(text.contains("serf-agent.serf.member.join:1.000000|c\n"), "{text}");
    for _ in 0..3 {
        lab.give(Input::SinkFailed { sink: Sink::Statsd, why: "connection refused" });
    }
    assert_eq!(lab.printed.matches("cannot send metrics to statsd: connection refused").count(), 1);
    lab.client(1);
    lab.signal(Signal::Terminate);
    let text = reported(&lab);
    assert!(
        text.contains("serf-agent.agent.ipc.accept:1.000000|c\n"),
        "what waits goes before the end: {text}"
    );
}

#[test]
fn a_json_log_is_alone_on_standard_output() {
    let mut config = config();
    config.log_format = villein_config::LogFormat::Json;
    let mut lab = Lab::new(config);
    lab.signal(Signal::Terminate);
    assert!(
        lab.printed.lines().count() > 3
            && lab
                .printed
                .lines()
                .all(|line| line.starts_with("{\"time\":\"2026-11-22T20:08:16+00:00\",\"level\":"))
    );
    assert!(lab.printed_errors.starts_with("==> Serf agent running!\n"), "{}", lab.printed_errors);
    assert!(lab.printed_errors.contains("==> Caught signal: terminated\n"), "{}", lab.printed_errors);
}

/// Settings of a node that soon forgets failed members and contacts no other node by itself, so that only seeds lead to
/// these members.
fn forgetful(name: &str, number: u8, seeds: &[&str]) -> Settings {
    let mut config = config_of(name, number);
    config.retry_join = seeds.iter().map(|&seed| seed.to_owned()).collect();
    config.node.reconnect_timeout = Duration::from_secs(60);
    config.node.profile.push_pull_interval = Duration::ZERO;
    config
}

const HOUR: Duration = Duration::from_secs(3600);
/// Time after which members on the other side of a split are forgotten, which is also longer than the longest time
/// between two checks of the seeds.
const A_WHILE: Duration = Duration::from_secs(610);

fn addr(number: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, number], 7946))
}

#[test]
#[ignore = "slow"]
fn a_partition_heals() {
    let mut cluster = Cluster::new([
        forgetful("alpha", 1, &[]),
        forgetful("beta", 2, &["127.0.0.1"]),
        forgetful("gamma", 3, &["127.0.0.1"]),
        forgetful("delta", 4, &["127.0.0.1"]),
    ]);
    cluster.pass(Duration::from_secs(5));
    assert_eq!(cluster.alive(), [4, 4, 4, 4]);

    // While all seeds are live members, they are not contacted.
    let marks: Vec<usize> = cluster.hosts.iter().map(|node| node.printed.len()).collect();
    let dialed = cluster.env.dialed.clone();
    cluster.pass(HOUR);
    assert_eq!(cluster.env.dialed, dialed, "a seed that is a live member needs no contact");

    for place in [2, 3] {
        cluster.hosts[place].side = 1;
    }
    cluster.pass(A_WHILE);
    assert_eq!(cluster.alive(), [2, 2, 2, 2]);
    for node in &mut cluster.hosts {
        node.side = 0;
    }
    cluster.pass(A_WHILE);
    assert_eq!(cluster.alive(), [4, 4, 4, 4]);
    let brought = "[INFO] agent: found 2 more live members through seeds [127.0.0.1]";
    let logs = [2, 3].map(|place| cluster.log_since(place, marks[place]));
    assert_eq!(logs.iter().map(|log| log.matches(brought).count()).sum::<usize>(), 1, "{logs:?}");
    assert!(logs.iter().all(|log| !log.contains("joining: ") && !log.contains("error joining")), "{logs:?}");
}

/// A node does not get events from before its first join.
#[test]
fn a_node_that_rejoins_by_a_seed_gets_the_missed_events() {
    let mut cluster = Cluster::new([forgetful("alpha", 1, &[])]);
    cluster.client(0, 1);
    let fire = |cluster: &mut Cluster, name: &str| {
        cluster.request(0, 1, 1, &Request::Event(UserEvent { name: name.into(), ..UserEvent::default() }));
    };
    fire(&mut cluster, "early");
    cluster.start(forgetful("beta", 2, &["127.0.0.1"]), Snapshot::default());
    cluster.pass(Duration::from_secs(5));
    cluster.hosts[1].side = 1;
    cluster.pass(A_WHILE);
    fire(&mut cluster, "meanwhile");
    cluster.hosts[1].side = 0;
    cluster.pass(A_WHILE);
    assert_eq!(cluster.alive(), [2, 2]);
    let log = cluster.log_since(1, 0);
    let heard = ["early", "meanwhile"].map(|name| log.matches(&format!("user-event: {name}")).count());
    assert_eq!(heard, [0, 1], "{log}");
}

#[test]
fn a_node_that_is_alone_looks_for_its_seeds_as_often_as_it_would_retry() {
    // The address that was joined at the start is also a seed.
    let start = Settings { start_join: vec!["127.0.0.2".to_owned()], ..forgetful("alpha", 1, &[]) };
    let mut cluster = Cluster::new([forgetful("beta", 2, &[]), start]);
    cluster.hosts[0].side = 1;
    // Time for the failure to be detected, and for the last attempts to reconnect.
    cluster.pass(Duration::from_secs(300));
    let before = cluster.env.dialed[&addr(2)];
    cluster.pass(Duration::from_secs(300));
    assert_eq!(cluster.env.dialed[&addr(2)] - before, 10);
    assert_eq!(cluster.hosts[1].exit, None, "this never ends the agent");
    cluster.hosts[0].side = 0;
    cluster.pass(Duration::from_secs(30));
    assert_eq!(cluster.alive(), [2, 2]);
}

#[test]
fn seeds_are_looked_up_again_and_found_where_they_moved() {
    for (seed, name, lookup) in [
        ("seed.example", "seed.example", Lookup::Host),
        ("dns+srv://_serf._tcp.example", "_serf._tcp.example", Lookup::Service),
    ] {
        let mut cluster = Cluster::new([forgetful("beta", 2, &[])]);
        cluster.env.names.insert((name.to_owned(), lookup), vec![addr(2)]);
        cluster.start(forgetful("alpha", 1, &[seed]), Snapshot::default());
        assert_eq!(cluster.alive(), [2, 2]);
        cluster.hosts[0].side = 1;
        cluster.env.names.insert((name.to_owned(), lookup), vec![addr(3)]);
        cluster.start(forgetful("gamma", 3, &[]), Snapshot::default());
        cluster.pass(A_WHILE);
        assert_eq!(cluster.alive(), [1, 2, 2], "{seed}");
    }
}

#[test]
#[ignore = "slow"]
fn a_name_with_many_addresses_is_not_contacted_manyfold() {
    let mut cluster = Cluster::new([forgetful("beta", 2, &[])]);
    let lookup = ("seeds.example".to_owned(), Lookup::Host);
    cluster.env.names.insert(lookup.clone(), vec![addr(2)]);
    cluster.start(forgetful("alpha", 1, &["seeds.example"]), Snapshot::default());
    cluster.env.names.insert(lookup, (1..=14).map(addr).collect());
    cluster.env.dialed.clear();
    cluster.pass(A_WHILE);
    let dialed: usize = cluster.env.dialed.values().sum();
    assert!((1..=6).contains(&dialed), "one or two looks: {dialed}");
    cluster.pass(5 * HOUR);
    assert_eq!(cluster.env.dialed.len(), 12, "each has its turn");
}

#[test]
fn seeds_from_before_a_restart_are_joined_and_never_end_the_agent() {
    let mut restored = Snapshot::default();
    restored.restored.seeds = vec!["127.0.0.2".into()];
    let alpha = Settings { retry_max: 1, ..forgetful("alpha", 1, &[]) };
    let mut cluster = Cluster::new([]);
    cluster.start(alpha, restored);
    cluster.pass(HOUR);
    assert_eq!(cluster.hosts[0].exit, None);
    cluster.start(forgetful("beta", 2, &[]), Snapshot::default());
    cluster.pass(Duration::from_secs(31));
    assert_eq!(cluster.alive(), [2, 2]);
}

#[test]
fn seeds_that_worked_are_stored_in_the_snapshot() {
    let mut alpha = forgetful("alpha", 1, &["127.0.0.2"]);
    alpha.node.snapshot = true;
    let mut cluster = Cluster::new([forgetful("beta", 2, &[]), forgetful("gamma", 3, &[]), alpha]);
    cluster.join(2, 1);
    cluster.join(2, 1);
    let seeds = |cluster: &Cluster| {
        let snapshot = String::from_utf8_lossy(cluster.hosts[2].snapshot.bytes()).into_owned();
        snapshot.lines().filter(|line| line.contains("seed")).map(str::to_owned).collect::<Vec<_>>()
    };
    cluster.pass(Duration::from_secs(1));
    assert_eq!(seeds(&cluster), ["# seed: 127.0.0.2", "# seed: 127.0.0.3:7946"]);
}

#[test]
fn the_snapshot_is_written_before_the_exit() {
    let mut config = config();
    config.node.snapshot = true;
    let mut lab = Lab::new(config);
    assert!(lab.snapshot.bytes().is_empty(), "it is not written at once");
    lab.signal(Signal::Terminate);
    assert_eq!(String::from_utf8_lossy(lab.snapshot.bytes()), "alive: alpha 127.0.0.1:7946\n");
    assert_eq!(lab.exit, Some(1));
}
