//! Files follow the cluster: they are written when members change, and stay as they are while the agent cannot know its
//! members.

use std::collections::BTreeMap;

use crate::lab::Configure;
use crate::lab::cluster::{Cluster, config_of};
use serde_json::json;
use villein_agent::io::Input;
use villein_agent::limits::FILE_ROUNDS;
use villein_config::raw::{RawCheck, RawFile, RawService};
use villein_config::{File, Settings};
use villein_core::snapshot::Snapshot;
use villein_core::time::Duration;
use villein_model::io::{ConfigFile, ProcessEnv, Signal};
use villein_rpc::Request;
use villein_rpc::request::{Drain, Heed, TagChange};

const SECOND: Duration = Duration::from_secs(1);

fn hosts() -> RawFile {
    RawFile { path: Some("/etc/hosts".into()), format: Some("hosts".into()), ..RawFile::default() }
}

fn proxy_file() -> RawFile {
    RawFile {
        path: Some("/lb.cfg".into()),
        template: Some("/lb.j2".into()),
        check: Some("check".into()),
        reload: Some("reload".into()),
        ..RawFile::default()
    }
}

/// An agent that speaks its own dialect.
fn native(name: &str, place: u8) -> Settings {
    let mut config = config_of(name, place);
    config.node.native = true;
    config
}

/// An agent that writes these files, and looks for `beta`.
fn follower(files: &[RawFile]) -> Settings {
    let mut config = native("alpha", 1);
    config.add_entries(File { files: files.to_vec(), ..File::default() });
    config.retry_join = vec!["127.0.0.2:7946".to_owned()];
    config
}

/// Three agents that know each other; the first one writes files.
fn three(files: &[RawFile]) -> Cluster {
    let mut beta = native("beta", 2);
    beta.node.snapshot = true;
    let mut cluster = Cluster::new([beta, native("gamma", 3)]);
    cluster.join(1, 0);
    cluster.env.names.insert(
        ("127.0.0.2".to_owned(), villein_model::io::Lookup::Host),
        vec!["127.0.0.2:7946".parse().expect("it is one")],
    );
    let at = cluster.start(follower(files), Snapshot::default());
    cluster.hosts[at]
        .files
        .insert("/lb.j2".to_owned(), "{{ members | map(attribute='name') | join(' ') }}\n".into());
    cluster.pass(SECOND * 3);
    assert_eq!(cluster.alive(), [3, 3, 3]);
    cluster
}

/// Names in the hosts file of the third agent.
fn names(cluster: &Cluster) -> String {
    let file = cluster.hosts[2].file("/etc/hosts");
    let lines = file.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| line.split(' ').nth(1).unwrap_or_default()).collect::<Vec<_>>().join(" ")
}

#[test]
fn more_files_than_are_written_at_a_time_all_follow() {
    let file = |number| RawFile {
        path: Some(format!("/many/{number}").into()),
        status: Some("alive".into()),
        ..hosts()
    };
    let mut cluster = three(&(0..3 * FILE_ROUNDS).map(file).collect::<Vec<_>>());
    let with_gamma = |cluster: &Cluster| {
        cluster.hosts[2].files.values().filter(|text| text.to_string().contains("gamma")).count()
    };
    assert_eq!(with_gamma(&cluster), 3 * FILE_ROUNDS);
    cluster.give(1, Input::Signal(Signal::Interrupt));
    cluster.pass(SECOND * 3);
    assert_eq!(with_gamma(&cluster), 0);
}

#[test]
fn a_file_has_the_members_and_follows_them() {
    let mut cluster = three(&[RawFile { status: Some("alive".into()), ..hosts() }]);
    assert_eq!(names(&cluster), "alpha beta gamma");
    cluster.give(1, Input::Signal(Signal::Interrupt));
    cluster.pass(SECOND * 2);
    assert_eq!(names(&cluster), "alpha beta");
    cluster.hosts[0].side = 1;
    cluster.pass(SECOND * 30);
    assert_eq!(names(&cluster), "alpha", "of two members, one has failed");
}

#[test]
fn status_any_keeps_hosts_that_have_left_or_failed() {
    let mut cluster = three(&[RawFile { status: Some("any".into()), ..hosts() }]);
    cluster.give(1, Input::Signal(Signal::Interrupt));
    cluster.hosts[0].side = 1;
    cluster.pass(SECOND * 100);
    assert_eq!((cluster.alive()[2], names(&cluster).as_str()), (1, "alpha beta gamma"));
}

#[test]
fn files_of_one_service_are_written_together_and_read_once() {
    let other = RawFile { path: Some("/sites.cfg".into()), ..proxy_file() };
    let mut cluster = three(&[proxy_file(), other]);
    assert_eq!(cluster.hosts[2].ran, ["check", "check", "reload"]);
    cluster.env.refused_word = Some("delta");
    let at = cluster.start(config_of("delta", 4), Snapshot::default());
    cluster.join(at, 0);
    cluster.pass(SECOND * 2);
    let texts = |cluster: &Cluster| ["/lb.cfg", "/sites.cfg"].map(|path| cluster.hosts[2].file(path));
    assert_eq!(texts(&cluster), ["alpha beta gamma\n"; 2]);
    cluster.env.refused_word = None;
    cluster.pass(SECOND * 10);
    assert_eq!(texts(&cluster), ["alpha beta delta gamma\n"; 2]);
}

#[test]
fn a_file_that_fails_changes_nothing_for_the_others_of_its_service() {
    let broken =
        RawFile { path: Some("/other.cfg".into()), template: Some("/other.j2".into()), ..proxy_file() };
    let mut cluster = three(&[proxy_file(), broken]);
    for (path, text) in [("/lb.cfg", "mine"), ("/other.cfg", "old"), ("/other.j2", "")] {
        cluster.hosts[2].files.insert(path.to_owned(), text.into());
    }
    cluster.pass(SECOND * 600);
    let texts = |cluster: &Cluster| ["/lb.cfg", "/other.cfg"].map(|path| cluster.hosts[2].file(path));
    assert_eq!(texts(&cluster), ["mine", "old"]);
    cluster.hosts[2].files.remove("/lb.cfg");
    cluster.pass(SECOND * 60);
    assert_eq!(texts(&cluster), ["alpha beta gamma\n", "old"]);
}

#[test]
fn retries_wait_for_a_missing_template_but_only_a_reload_applies_an_edit() {
    let (path, template) = ("/other.cfg", "/other.j2");
    let mut cluster =
        three(&[RawFile { path: Some(path.into()), template: Some(template.into()), ..RawFile::default() }]);
    let mut save = |text: &str| {
        cluster.hosts[2].files.insert(template.to_owned(), text.into());
        cluster.pass(SECOND * 600);
    };
    save("{% for");
    save("mended");
    assert!(cluster.log_since(2, 0).contains("cannot update file /other.cfg: /other.j2:1"));
    assert_eq!(cluster.hosts[2].file(path), "");

    let config = json!({"files": [{"path": path, "template": template}]});
    let config = ConfigFile { path: "c.json".to_owned(), bytes: config.to_string().into() };
    cluster.give(2, Input::Signal(Signal::Hangup));
    cluster.give(2, Input::ConfigRead(Ok(vec![config].into())));
    cluster.pass(SECOND * 5);
    assert_eq!(cluster.hosts[2].file(path), "mended");
}

#[test]
#[ignore = "slow"]
fn thirty_hosts_that_die_together_are_two_reloads() {
    let mut cluster = three(&[proxy_file()]);
    for number in 4..=60 {
        let at = cluster.start(native(&format!("web{number}"), number), Snapshot::default());
        cluster.join(at, 0);
    }
    cluster.pass(SECOND * 20);
    let servers = |cluster: &Cluster| cluster.hosts[2].file("/lb.cfg").split(' ').count();
    assert_eq!(servers(&cluster), 60);
    cluster.hosts[2].ran.clear();
    cluster.hosts[30..].iter_mut().for_each(|node| node.exit = Some(137));
    cluster.pass(SECOND * 60);
    let reloads = cluster.hosts[2].ran.iter().filter(|line| *line == "reload").count();
    assert_eq!((servers(&cluster), reloads), (30, 2), "{}", cluster.hosts[2].printed);
}

#[test]
fn a_deleted_file_is_restored_and_an_edited_one_is_kept() {
    let mut cluster = three(&[hosts(), proxy_file()]);
    let own = "127.0.0.1 localhost\n";
    cluster.hosts[2].files.insert("/etc/hosts".to_owned(), own.into());
    cluster.hosts[2].files.remove("/lb.cfg");
    cluster.pass(SECOND * 60);
    assert!(cluster.hosts[2].file("/etc/hosts").starts_with(&format!("{own}# BEGIN villein")));
    assert_eq!(
        (names(&cluster).as_str(), &*cluster.hosts[2].file("/lb.cfg")),
        ("localhost alpha beta gamma", "alpha beta gamma\n")
    );
    cluster.hosts[2].files.insert("/lb.cfg".to_owned(), "mine".into());
    cluster.pass(SECOND * 300);
    assert_eq!(cluster.hosts[2].file("/lb.cfg"), "mine");
    let at = cluster.start(config_of("delta", 4), Snapshot::default());
    cluster.join(at, 0);
    cluster.pass(SECOND * 2);
    assert_eq!(cluster.hosts[2].file("/lb.cfg"), "alpha beta delta gamma\n");
}

/// The list of written files lies beside the snapshot.
#[test]
fn the_original_contents_are_backed_up_once() {
    let mut cluster = Cluster::new([]);
    let mut config = Settings { retry_join: Vec::new(), ..follower(&[hosts(), proxy_file()]) };
    config.snapshot_path = Some("/s".into());
    let texts = [("/lb.j2", "{{ members | length }}\n"), ("/lb.cfg", "mine\n"), ("/etc/hosts", "mine\n")];
    let mut files = BTreeMap::from(texts.map(|(path, text)| (path.to_owned(), text.into())));
    for (kept, edit) in [(Some("mine\n"), None), (None, Some("9\n"))] {
        let at = cluster.start_with(config.clone(), files);
        cluster.pass(SECOND);
        files = cluster.hosts[at].files.clone();
        assert_eq!(files["/lb.cfg"], "1\n");
        assert_eq!(files["/s.files"], "# Files that villein has written\n/etc/hosts\n/lb.cfg\n");
        assert_eq!(files.remove("/.lb.cfg.before-villein").as_deref(), kept.map(str::as_bytes));
        assert_eq!(files.remove("/.lb.cfg.villein-edited").as_deref(), edit.map(str::as_bytes));
        assert_eq!(files.keys().filter(|path| !path.starts_with("/s.")).count(), 3);
        cluster.give(at, Input::Signal(Signal::Interrupt));
        cluster.pass(SECOND * 10);
        // A later edit does not replace the original.
        files.insert("/lb.cfg".to_owned(), "9\n".into());
    }
    let log = cluster.log_since(0, 0);
    assert!(
        log.contains("file /lb.cfg was not generated by villein: saved a backup as /.lb.cfg.before-villein"),
        "{log}"
    );
}

#[test]
fn original_is_backed_up_after_a_long_hold() {
    let entry = RawFile { at_least: Some(2), ..proxy_file() };
    let mut config = Settings { retry_join: Vec::new(), ..follower(&[entry]) };
    config.snapshot_path = Some("/s".into());
    let texts = [("/lb.j2", "{{ members | length }}\n"), ("/lb.cfg", "mine\n")];
    let mut cluster = Cluster::new([native("beta", 2)]);
    let at = cluster.start_with(config, texts.map(|(path, text)| (path.to_owned(), text.into())).into());
    cluster.pass(SECOND * 200);
    assert_eq!(cluster.hosts[at].file("/lb.cfg"), "mine\n");

    cluster.join(at, 0);
    cluster.pass(SECOND * 10);

    assert_eq!(cluster.hosts[at].file("/lb.cfg"), "2\n");
    assert_eq!(cluster.hosts[at].file("/.lb.cfg.before-villein"), "mine\n");
}

#[test]
fn nothing_is_written_before_the_cluster_is_reached() {
    let mut cluster = Cluster::new([follower(&[hosts()])]);
    cluster.pass(SECOND * 100);
    assert_eq!(cluster.hosts[0].files.len(), 0);
    let log = cluster.log_since(0, 0);
    assert_eq!(
        log.matches("/etc/hosts not updated: this agent has not joined its cluster yet").count(),
        1,
        "{log}"
    );
    let mut alone = Cluster::new([Settings { retry_join: Vec::new(), ..follower(&[hosts()]) }]);
    alone.pass(SECOND);
    assert_eq!(alone.hosts[0].files.len(), 1, "who looks for nobody is a cluster");
}

/// Starts a load balancer whose snapshot names `beta` and `gamma`, and `more`. Its file is that of the third agent.
fn restart_proxy(cluster: &mut Cluster, more: &str) -> usize {
    let snapshot = format!("alive: beta 127.0.0.2:7946\nalive: gamma 127.0.0.3:7946\n{more}");
    let at = cluster.add(follower(&[proxy_file()]), Snapshot::parse(snapshot.as_bytes(), false));
    cluster.hosts[at].files = cluster.hosts[2].files.clone();
    cluster.begin(at);
    at
}

#[test]
fn a_member_that_failed_while_the_agent_was_down_is_out_at_once() {
    let mut cluster = three(&[proxy_file()]);
    let delta = cluster.start(native("delta", 4), Snapshot::default());
    cluster.join(delta, 0);
    cluster.pass(SECOND * 5);
    cluster.hosts[2].exit = Some(1);
    cluster.pass(SECOND * 20);
    cluster.hosts[1].exit = Some(1);
    cluster.pass(SECOND * 60);
    assert_eq!(cluster.hosts[2].file("/lb.cfg"), "alpha beta delta gamma\n");
    let at = restart_proxy(&mut cluster, "");
    cluster.pass(SECOND * 2);
    assert_eq!(cluster.hosts[at].file("/lb.cfg"), "alpha beta delta\n");
}

#[test]
fn an_awaited_member_stays_in_the_file_and_delays_no_other() {
    let mut cluster = three(&[proxy_file()]);
    cluster.hosts[2].exit = Some(1);
    let at = restart_proxy(&mut cluster, "alive: slow 127.0.0.9:7946\n# tags: slow /4Gkcm9sZaN3ZWI=\n");
    cluster.pass(SECOND * 3);
    cluster.client(0, 1);
    cluster.request(0, 1, 2, &Request::Drain(Drain::default()));
    cluster.pass(SECOND * 2);
    assert_eq!(cluster.hosts[at].agent.node().awaited(), 1);
    assert_eq!(cluster.hosts[at].file("/lb.cfg"), "alpha gamma slow\n");
}

/// Without its tags an awaited member would drop out of files that select by tag.
#[test]
fn a_snapshot_without_tags_holds_files_only_in_a_cluster_that_has_tags() {
    for (has_tags, expected) in [(true, "alpha beta gamma\n"), (false, "alpha beta gamma slow\n")] {
        let mut cluster = three(&[proxy_file()]);
        cluster.hosts[2].exit = Some(1);
        if has_tags {
            cluster.client(0, 1);
            cluster.request(0, 1, 2, &Request::Drain(Drain::default()));
        }
        let at = restart_proxy(&mut cluster, "alive: slow 127.0.0.9:7946\n");
        cluster.pass(SECOND * 5);
        assert_eq!(cluster.hosts[at].file("/lb.cfg"), expected);
    }
}

/// Its own address answers, as it does on a host whose network is not ready yet.
#[test]
fn members_of_the_snapshot_are_awaited() {
    let own = vec!["127.0.0.1:7946".to_owned()];
    for (snapshot, files) in [("alive: alpha 127.0.0.1:7946\n", 1), ("alive: beta 127.0.0.2:7946\n", 0)] {
        let mut cluster = Cluster::new([]);
        let own_address = ["127.0.0.1:7946".parse().expect("it is one")];
        cluster
            .env
            .names
            .insert(("127.0.0.1".to_owned(), villein_model::io::Lookup::Host), own_address.to_vec());
        let config = Settings { retry_join: own.clone(), ..follower(&[hosts()]) };
        cluster.start(config, Snapshot::parse(snapshot.as_bytes(), false));
        cluster.pass(SECOND * 25);
        assert_eq!(cluster.hosts[0].files.len(), files, "{snapshot}");
        // The other host refuses connections for so long that its agent is not being restarted.
        cluster.pass(SECOND * 40);
        assert_eq!(cluster.hosts[0].files.len(), 1, "{snapshot}");
    }
}

#[test]
fn a_partitioned_agent_keeps_its_files() {
    let mut cluster = three(&[hosts()]);
    cluster.hosts[2].side = 1;
    cluster.pass(SECOND * 100);
    assert_eq!(cluster.alive(), [2, 2, 1]);
    assert_eq!(names(&cluster), "alpha beta gamma");
    let log = cluster.log_since(2, 0);
    assert_eq!(log.matches("not updated: this agent appears to be ").count(), 1, "{log}");
    cluster.hosts[2].side = 0;
    for _ in 0..600 {
        cluster.pass(SECOND / 10);
        assert_eq!(names(&cluster), "alpha beta gamma");
    }
    assert_eq!(cluster.alive(), [3, 3, 3]);
}

#[test]
fn a_leaving_agent_keeps_its_files() {
    let mut cluster = three(&[hosts()]);
    cluster.give(2, Input::Signal(Signal::Interrupt));
    cluster.pass(SECOND * 20);
    assert_eq!(cluster.hosts[2].exit, Some(0));
    assert_eq!(names(&cluster), "alpha beta gamma");
}

#[test]
fn a_service_that_refuses_a_file_gets_the_old_one_back_and_then_another_try() {
    let mut cluster = three(&[proxy_file()]);
    let text = |cluster: &Cluster| cluster.hosts[2].file("/lb.cfg");
    assert_eq!(text(&cluster), "alpha beta gamma\n");
    assert_eq!(cluster.hosts[2].ran, ["check", "reload"]);
    cluster.env.refused_word = Some("delta");
    let at = cluster.start(config_of("delta", 4), Snapshot::default());
    cluster.join(at, 0);
    cluster.pass(SECOND * 2);
    assert_eq!(text(&cluster), "alpha beta gamma\n");
    assert!(cluster.log_since(2, 0).contains("cannot update file /lb.cfg: reload: exit status 1"));
    cluster.env.refused_word = None;
    cluster.pass(SECOND * 10);
    assert_eq!(text(&cluster), "alpha beta delta gamma\n");
    let ran = cluster.hosts[2].ran.len();
    cluster.pass(SECOND * 600);
    assert_eq!(cluster.hosts[2].ran.len(), ran, "nothing is done when nothing changed");
}

#[test]
fn too_few_members_change_nothing() {
    let mut cluster = three(&[RawFile { at_least: Some(3), status: Some("alive".into()), ..hosts() }]);
    assert_eq!(names(&cluster), "alpha beta gamma");
    cluster.give(1, Input::Signal(Signal::Interrupt));
    cluster.pass(SECOND * 5);
    assert_eq!(names(&cluster), "alpha beta gamma");
    assert!(cluster.log_since(2, 0).contains("it would have 2 members, but 'at_least' is 3"));
}

#[test]
fn a_drained_host_is_out_of_service_but_keeps_its_name() {
    let mut cluster = three(&[hosts(), proxy_file()]);
    cluster.client(0, 7);
    cluster.request(0, 7, 1, &Request::Drain(Drain { off: false, seconds: 60 }));
    cluster.pass(SECOND * 2);
    assert_eq!(
        (names(&cluster).as_str(), &*cluster.hosts[2].file("/lb.cfg")),
        ("alpha beta gamma", "alpha gamma\n")
    );
    let out = "villein_out";
    let told =
        cluster.hosts[2].agent.node().members().find_map(|member| member.tags.get(out.as_bytes()).cloned());
    assert!(told.is_some_and(|told| told.to_string().starts_with("drained until 2026-")));
    let change = TagChange { tags: [(out.into(), "x".into())].into(), delete_tags: Vec::new() };
    cluster.take(0, 7);
    cluster.request(0, 7, 2, &Request::Tags(change));
    assert!(String::from_utf8_lossy(&cluster.take(0, 7)).contains("only 'drain'"));
    // The host comes back with its snapshot, and knows.
    let snapshot = Snapshot::parse(cluster.hosts[0].snapshot.bytes(), false);
    assert!(snapshot.restored.drained.to_string().starts_with("drained until"));
    cluster.pass(SECOND * 60);
    assert_eq!(cluster.hosts[2].file("/lb.cfg"), "alpha beta gamma\n");
}

/// All that the agent decides follows from what it is told, files and commands included.
#[test]
fn a_recording_replays_the_file_operations() {
    let merged = villein_config::File { files: vec![hosts(), proxy_file()], ..Default::default() };
    let sources = villein_config::Sources { merged, ..Default::default() };
    let machine = config_of("alpha", 1).machine;
    let found = villein_config::HostFacts::new("127.0.0.1:7946".parse().expect("it is one"), machine);
    let mut cluster = Cluster::new([]);
    let at =
        cluster.start_recorded(villein_agent::recording::RecordedConfig::new(&sources, found, None), b"");
    cluster.hosts[at].files.insert("/lb.j2".to_owned(), "{{ members | length }}".into());
    cluster.env.failing.insert("reload".to_owned());
    cluster.pass(SECOND * 9);
    let recording = cluster.recording(at);
    let (header, inputs) = villein_agent::recording::Reader::open(&recording).expect("it is whole");
    let mut replay = villein_agent::replay::Replay::new(header, inputs).expect("this build made it");
    let mut files = 0;
    while let Ok(step) = replay.step() {
        files += usize::from(format!("{:?}", step.input).contains("File"));
    }
    assert!(matches!(replay.step(), Err(villein_agent::replay::Stop::Ended(_))));
    assert!(files > 10, "{files}");
}

#[test]
fn a_host_whose_check_fails_is_out_of_service() {
    let mut cluster = three(&[proxy_file()]);
    let check = RawCheck { name: Some("web".into()), command: Some("probe".into()), ..RawCheck::default() };
    let mut config = config_of("delta", 4);
    config.add_entries(File { checks: vec![check], ..File::default() });
    let at = cluster.start(config, Snapshot::default());
    cluster.join(at, 0);
    let text = |cluster: &Cluster| cluster.hosts[2].file("/lb.cfg");
    cluster.pass(SECOND * 2);
    assert_eq!(text(&cluster), "alpha beta delta gamma\n");
    cluster.env.failing.insert("probe".to_owned());
    cluster.pass(SECOND * 15);
    assert_eq!(text(&cluster), "alpha beta delta gamma\n", "two failures are none");
    cluster.pass(SECOND * 15);
    assert_eq!(text(&cluster), "alpha beta gamma\n");
    assert!(
        cluster
            .log_since(at, 0)
            .contains("check 'web' is failing, so this host is out of service: exit status 1")
    );
    cluster.env.failing.clear();
    cluster.pass(SECOND * 12);
    assert_eq!(text(&cluster), "alpha beta delta gamma\n");
}

#[test]
fn written_file_names_what_has_changed() {
    let mut cluster =
        three(&[RawFile { service: Some("web".into()), at_least: Some(0), ..proxy_file() }, hosts()]);
    let service = |name: &str, port| RawService {
        name: Some(name.into()),
        port: Some(port),
        check: Some("probe".into()),
        ..Default::default()
    };
    let config = native("delta", 4)
        .with_entries(File { services: vec![service("web", 80), service("db", 81)], ..File::default() });
    let at = cluster.start(config, Snapshot::default());
    cluster.join(at, 0);
    cluster.pass(SECOND * 5);
    cluster.env.failing.insert("probe".to_owned());
    cluster.pass(SECOND * 30);

    let log = cluster.log_since(2, 0);
    for expected in [
        "/etc/hosts written with 4 members; changed: delta (healthy)",
        "/lb.cfg written with 0 members; changed: web on delta (unhealthy)",
    ] {
        assert!(log.lines().any(|line| line.ends_with(expected)), "{log}");
    }
}

/// Reason why the agent at this place takes no work, as it tells others.
fn out_of(cluster: &Cluster, at: usize) -> String {
    let tags = cluster.hosts[at].agent.node().local_member().tags;
    tags.get(&b"villein_out"[..]).map_or_default(ToString::to_string)
}

#[test]
fn after_a_boot_checks_must_succeed_and_after_a_restart_their_last_results_count() {
    let check = RawCheck { name: Some("web".into()), command: Some("probe".into()), ..RawCheck::default() };
    let mut config = native("delta", 4);
    config.node.snapshot = true;
    config.add_entries(File { checks: vec![check], ..File::default() });
    let mut cluster = Cluster::new([]);
    let mut start = |boot: &str, snapshot: &str, refused: &str| {
        cluster.env.failing = [refused.to_owned()].into();
        let at = cluster.add(config.clone(), Snapshot::parse(snapshot.as_bytes(), false));
        let surroundings = ProcessEnv { boot: boot.to_owned(), ..ProcessEnv::default() };
        cluster.give(at, Input::ProcessEnv(surroundings));
        let first = out_of(&cluster, at);
        cluster.give(at, Input::Started);
        cluster.pass(SECOND);
        let (then, snapshot) = (out_of(&cluster, at), cluster.hosts[at].snapshot.bytes().to_vec());
        cluster.give(at, Input::Signal(Signal::Interrupt));
        cluster.pass(SECOND * 10);
        (first, then, String::from_utf8(snapshot).expect("it is text"))
    };
    let unknown = "check web has not succeeded yet".to_owned();
    let (first, then, snapshot) = start("b1", "", "");
    assert_eq!((first, then), (unknown.clone(), String::new()));
    let (first, then, _) = start("b1", &snapshot, "probe");
    assert_eq!((first.as_str(), then.as_str()), ("", ""), "one failure is none, as before the restart");
    let (first, then, snapshot) = start("b2", &snapshot, "probe");
    assert_eq!((first, then.as_str()), (unknown, "check web fails"), "one failure is enough at first");
    let (first, then, _) = start("b2", &snapshot, "");
    assert_eq!((first.as_str(), then.as_str()), ("check web fails", ""));
}

#[test]
fn a_host_comes_back_when_its_checks_have_succeeded_again() {
    let check = RawCheck { name: Some("web".into()), command: Some("probe".into()), ..RawCheck::default() };
    let mut cluster =
        Cluster::new([native("delta", 4).with_entries(File { checks: vec![check], ..File::default() })]);
    cluster.pass(SECOND);
    cluster.client(0, 7);
    cluster.request(0, 7, 1, &Request::Drain(Drain { off: false, seconds: 0 }));
    cluster.env.failing.insert("probe".to_owned());
    cluster.request(0, 7, 2, &Request::Drain(Drain { off: true, seconds: 0 }));
    cluster.request(
        0,
        7,
        3,
        &Request::Heed(Heed { work: true, duties: false, timeout: 60_000_000_000, ..Heed::default() }),
    );
    cluster.pass(SECOND * 5);
    assert_eq!(out_of(&cluster, 0), "check web fails", "its last success was before the drain");
    cluster.env.failing.clear();
    cluster.pass(SECOND + SECOND / 2);
    assert_eq!(out_of(&cluster, 0), "", "it runs every second while somebody waits");
}

/// Others fall silent for an agent whose packets its own host drops.
#[test]
fn an_agent_that_cannot_send_keeps_its_files() {
    let mut cluster = three(&[hosts()]);
    let others = (1..5).map(|last| std::net::SocketAddr::from(([127, 0, 0, last], 7946)));
    cluster.hosts[2].unreachable = others.collect();
    cluster.pass(SECOND * 8);
    let delta = cluster.start(config_of("delta", 4), Snapshot::default());
    cluster.join(delta, 0);
    cluster.pass(SECOND * 8);
    assert_eq!((cluster.alive()[2], names(&cluster).as_str()), (4, "alpha beta gamma"));
    assert!(cluster.log_since(2, 0).contains("not updated: this agent cannot send packets"));
    cluster.hosts[2].unreachable.clear();
    cluster.pass(SECOND * 20);
    assert_eq!(names(&cluster), "alpha beta delta gamma");
}

/// The addresses to join include its own, which answers, and another one, which does not.
#[test]
fn an_agent_that_finds_only_itself_writes_after_a_while() {
    let mut cluster = Cluster::new([]);
    for last in [1, 9] {
        let addr = std::net::SocketAddr::from(([127, 0, 0, last], 7946));
        cluster.env.names.insert((format!("127.0.0.{last}"), villein_model::io::Lookup::Host), vec![addr]);
    }
    let retry_join = vec!["127.0.0.1:7946".to_owned(), "127.0.0.9:7946".to_owned()];
    cluster.start(Settings { retry_join, ..follower(&[hosts()]) }, Snapshot::default());
    cluster.pass(SECOND * 290);
    assert_eq!(cluster.hosts[0].files.len(), 0);
    cluster.pass(SECOND * 20);
    assert_eq!(cluster.hosts[0].files.len(), 1);
}

/// A client of a drained host hears when all have followed, and until then what is in the way.
#[test]
fn a_drain_is_applied_when_it_returns() {
    let mut cluster = three(&[proxy_file()]);
    cluster.client(0, 7);
    let mut seq = 0;
    let mut ask = |cluster: &mut Cluster, off: bool, refused: Option<&'static str>| {
        cluster.env.refused_word = refused;
        cluster.take(0, 7);
        cluster.request(0, 7, seq + 1, &Request::Drain(Drain { off, seconds: 0 }));
        cluster.request(
            0,
            7,
            seq + 2,
            &Request::Heed(Heed { work: off, duties: !off, timeout: 5_000_000_000, ..Heed::default() }),
        );
        seq += 2;
        let (mut tenths, mut answer) = (0, Vec::new());
        // Two headers come, and a list of what is left.
        while answer.windows(3).filter(|bytes| bytes == b"Seq").count() < 2 {
            cluster.pass(SECOND / 10);
            answer.extend(cluster.take(0, 7));
            tenths += 1;
            assert!(tenths < 99, "{}", cluster.log_since(0, 0));
        }
        let answer = String::from_utf8_lossy(&answer).into_owned();
        (tenths, answer, cluster.hosts[2].file("/lb.cfg"))
    };
    let (tenths, _, text) = ask(&mut cluster, false, None);
    assert_eq!(text, "alpha gamma\n");
    assert!((10..20).contains(&tenths), "services have a second to follow: {tenths}");
    let (tenths, answer, text) = ask(&mut cluster, true, Some("beta"));
    assert_eq!((tenths, text.as_str()), (50, "alpha gamma\n"));
    assert!(answer.contains("cannot update /lb.cfg: reload: exit status 1"), "{answer}");
    assert_eq!(ask(&mut cluster, true, None).2, "alpha beta gamma\n");
}

#[test]
fn a_refused_drain_never_takes_effect() {
    let mut config = config_of("alpha", 1);
    config.node.tags.insert("x".into(), "x".repeat(495).into());
    let mut cluster = Cluster::new([config]);
    cluster.client(0, 7);
    cluster.request(0, 7, 1, &Request::Drain(Drain { off: false, seconds: 0 }));
    cluster.pass(SECOND);
    let refused = String::from_utf8_lossy(&cluster.take(0, 7)).into_owned();
    assert!(refused.contains("6 bytes too long"), "{refused}");
    let change = TagChange { tags: [("x".into(), "x".into())].into(), delete_tags: Vec::new() };
    cluster.request(0, 7, 2, &Request::Tags(change));
    cluster.pass(SECOND * 100);
    let tags = cluster.hosts[0].agent.node().local_member().tags;
    assert_eq!(tags.keys().map(ToString::to_string).collect::<Vec<_>>(), ["x"]);
}

/// The tags of a member that had failed are in the snapshot. That of an earlier release has none, but the file does.
#[test]
fn a_restart_clears_no_alert() {
    let targets = RawFile {
        path: Some("/nodes.json".into()),
        format: Some("prometheus".into()),
        port: Some(9100),
        ..RawFile::default()
    };
    let held = r#"[{"targets": ["127.0.0.7:9100"], "labels": {"name": "lost", "role": "db"}},
        {"targets": ["127.0.0.8:9100"], "labels": {"name": "left"}}]"#;
    for (snapshot, is_old) in [("", true), ("# tags: lost /4Gkcm9sZaNkYjI=\n", false)] {
        let mut config = config_of("alpha", 1);
        config.add_entries(File { files: vec![targets.clone()], ..File::default() });
        config.node.reconnect_timeout = SECOND * 300;
        let mut cluster = Cluster::new([]);
        let snapshot = format!("# failed: lost 127.0.0.7:7946\n{snapshot}");
        cluster.start(config, Snapshot::parse(snapshot.as_bytes(), false));
        cluster.hosts[0].files.insert("/nodes.json".to_owned(), held.into());
        let beta = cluster.start(config_of("beta", 2), Snapshot::default());
        cluster.join(beta, 0);
        cluster.pass(SECOND * 5);
        let file = cluster.hosts[0].file("/nodes.json");
        assert!(
            file.contains("alpha") && file.matches("lost").count() == 1 && !file.contains("left"),
            "{file}"
        );
        assert!(file.contains(if is_old { "\"db\"" } else { "\"db2\"" }), "{file}");
    }
}
