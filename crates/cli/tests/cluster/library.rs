//! The crate `villein` beside real agents: as a member of their cluster, and as the client of one.

use crate::support::{Agent, Folder, PATIENCE, Program, client, released, serf_is_here, wait_until};
use smol::{Timer, future};
use std::net::SocketAddr;
use std::process::Command;
use std::time::Instant;
use villein::{
    Builder, Cluster, Connector, Error, Instance, MemberChange, MemberChanges, Missed, Service, StopReason,
};

/// Runs a future to its end.
#[track_caller]
fn finish<T>(work: impl Future<Output = T>) -> T {
    let timeout = async {
        Timer::after(PATIENCE).await;
        None
    };
    future::block_on(future::or(async { Some(Box::pin(work).await) }, timeout)).expect("it finishes")
}

/// Skips changes until `is_wanted` accepts one.
#[track_caller]
fn until(changes: &mut MemberChanges, is_wanted: impl Fn(&MemberChange) -> bool) {
    finish(async { while !is_wanted(&changes.next().await.expect("the stream goes on")) {} });
}

fn has_tag(change: &MemberChange, name: &str, value: &str) -> bool {
    change.member().tags.get(name).is_some_and(|own| own == value)
}

fn connector(agent: &Agent) -> Connector {
    Connector::new().address(agent.rpc.parse::<SocketAddr>().expect("it is an address"))
}

#[track_caller]
fn succeed(program: Program, agent: &Agent, arguments: &[&str]) {
    let printed = client(program, agent, arguments);
    assert_eq!(printed.status, Some(0), "{printed:?}");
}

/// A host whose agent is the only voter, and can be restarted.
struct Host {
    agent: Agent,
    folder: Folder,
    ip: &'static str,
}

impl Host {
    /// `more` has further keys of the configuration, each after a comma.
    fn new(ip: &'static str, more: &str) -> Host {
        let folder = Folder::new("library");
        let root = folder.root().display();
        let settings = format!(
            r#"{{"lease_voters": ["host"], "lease_time": "4s", "run_dir": "{root}", "snapshot_path": "{root}/snapshot",
                "rpc_socket": "{root}/rpc.sock"{more}}}"#
        );
        std::fs::write(folder.path("agent.json"), settings).expect("the directory is writable");
        Host { agent: Host::start(ip, &folder), folder, ip }
    }

    fn start(ip: &str, folder: &Folder) -> Agent {
        let config = format!("-config-file={}", folder.path("agent.json").display());
        Agent::on_loopback(Program::Villein, ip, "host", &[&config])
    }

    fn stop(&mut self, signal: &str) {
        self.agent.signal(signal);
        self.agent.wait();
    }

    fn start_again(&mut self) {
        self.agent = Host::start(self.ip, &self.folder);
    }

    fn connect(&self) -> Cluster {
        finish(connector(&self.agent).connect()).expect("the agent accepts it")
    }
}

#[test]
fn an_embedded_member_works_with_a_serf_agent() -> Result<(), Error> {
    if serf_is_here() { work_with(Program::Serf, 1) } else { Ok(()) }
}

#[test]
fn an_embedded_member_works_with_a_villein_agent() -> Result<(), Error> {
    work_with(Program::Villein, 2)
}

/// Members, tags, events and queries, each in both directions.
fn work_with(program: Program, net: u8) -> Result<(), Error> {
    let (folder, ip) = (Folder::new("library"), format!("127.85.{net}.1"));
    let handler = format!("-event-handler=user:deploy=cat >> {}", folder.path("heard").display());
    let flags = ["-tag=role=db", &handler, "-event-handler=query:load=printf 0.3"];
    let peer = Agent::on_loopback(program, &ip, "peer", &flags);
    let app =
        finish(Builder::new("app").bind(([127, 85, net, 2], 7946)).seeds([&ip]).tag("role", "app").start())?;
    let listed = || client(program, &peer, &["members", "-name=app"]).stdout;
    let wait_for = |text: &str| wait_until(text, || listed().contains(text), listed);

    let mut changes = app.member_changes();
    until(&mut changes, |change| matches!(change, MemberChange::Joined(_)) && has_tag(change, "role", "db"));
    wait_for("role=app");
    succeed(program, &peer, &["tags", "-set=zone=west"]);
    until(&mut changes, |change| {
        matches!(change, MemberChange::Updated(_)) && has_tag(change, "zone", "west")
    });
    finish(app.set_tag("zone", "east"))?;
    wait_for("zone=east");

    finish(app.send_event("deploy", "1.4"))?;
    wait_until("the handler runs", || folder.read("heard").trim_end() == "1.4", || folder.read("heard"));
    let mut events = app.events("rollback");
    succeed(program, &peer, &["event", "rollback", "1.3"]);
    assert_eq!(finish(events.next()).expect("it runs").expect("none is missed").payload, b"1.3");

    let mut responses = finish(app.query("load").with_tag("role", "db").timeout(PATIENCE).send())?;
    let response = finish(responses.next()).expect("the peer responds")?;
    assert_eq!((&*response.from, &*response.payload), ("peer", &b"0.3"[..]));
    let (mut queries, mut command) = (app.queries("version"), Command::new(program.path()));
    command.args(["query", &format!("-rpc-addr={}", peer.rpc), "-timeout=180s", "version", "short"]);
    let asker = Agent::spawn(command, &peer.rpc);
    let query = finish(queries.next()).expect("it runs").expect("none is missed");
    assert_eq!(query.payload(), b"short");
    finish(query.respond("1.4"))?;
    asker.wait_for("Response from 'app': 1.4");

    finish(app.leave());
    wait_for(" left ");
    Ok(())
}

#[test]
fn a_program_connects_over_tcp_and_the_socket_with_the_token() -> Result<(), Error> {
    let host = Host::new("127.85.3.1", r#", "rpc_auth": "secret""#);
    for place in [connector(&host.agent), Connector::new().socket(host.folder.path("rpc.sock"))] {
        let cluster = finish(place.clone().token("secret").connect())?;
        assert_eq!(cluster.name(), "host");
        assert_eq!(finish(cluster.members())?[0].addr, ([127, 85, 3, 1], 7946).into());
        let refused = finish(place.token("wrong").connect());
        assert!(matches!(refused, Err(Error::PermissionDenied(_))), "{refused:?}");
    }
    let refused = finish(connector(&host.agent).connect());
    assert!(matches!(refused, Err(Error::PermissionDenied(_))), "{refused:?}");
    Ok(())
}

#[test]
fn an_absent_agent_is_named() {
    let mut host = Host::new("127.85.4.1", "");
    host.stop("KILL");
    let socket = host.folder.path("rpc.sock").display().to_string();
    for (place, name) in
        [(connector(&host.agent), &host.agent.rpc), (Connector::new().socket(&socket), &socket)]
    {
        let outcome = finish(place.connect());
        let Err(Error::Connect { address, source }) = &outcome else { panic!("{outcome:?}") };
        assert_eq!((address, source.kind()), (name, std::io::ErrorKind::ConnectionRefused));
    }
}

#[test]
fn agents_of_serf_and_of_release_0_3_are_unsupported() {
    let programs = [serf_is_here().then(|| "serf".to_owned()), released("VILLEIN_RELEASED_0_3")];
    for program in programs.into_iter().flatten() {
        let mut command = Command::new(&program);
        command.args(["agent", "-node=old", "-bind=127.85.5.1", "-rpc-addr=127.85.5.1:7373"]);
        let agent = Agent::spawn(command, "127.85.5.1:7373");
        agent.wait_for("Serf agent running");
        let outcome = finish(connector(&agent).connect());
        assert!(matches!(outcome, Err(Error::UnsupportedAgent)), "{program}: {outcome:?}");
    }
}

#[test]
fn streams_and_registrations_outlast_a_restart_of_the_agent() -> Result<(), Error> {
    let mut host = Host::new("127.85.6.1", "");
    let cluster = host.connect();
    let (mut changes, mut events) = (cluster.member_changes(), cluster.events("deploy"));
    let mut watch = cluster.watch_service("db");
    let _registration = finish(cluster.register(Service::new("web", 8080).no_check()))?;

    host.stop("KILL");
    assert_eq!(finish(events.next()), Some(Err(Missed::Disconnected)));
    assert!(matches!(finish(cluster.members()), Err(Error::Disconnected)));
    // Without its files, the next agent can learn of the instance only from the program.
    for entry in std::fs::read_dir(host.folder.root()).expect("it exists").flatten() {
        if entry.file_name() != "agent.json" {
            std::fs::remove_file(entry.path())
                .or_else(|_| std::fs::remove_dir_all(entry.path()))
                .expect("it is ours");
        }
    }
    host.start_again();

    let instances = || finish(cluster.instances("web"));
    let is_back = || instances().is_ok_and(|all| all.iter().any(Instance::is_healthy));
    wait_until("the instance is back", is_back, || format!("{:?}", instances()));
    succeed(Program::Villein, &host.agent, &["event", "deploy", "1.4"]);
    assert_eq!(finish(events.next()).expect("it goes on").expect("there is one gap").payload, b"1.4");
    succeed(Program::Villein, &host.agent, &["tags", "-set=zone=west"]);
    until(&mut changes, |change| has_tag(change, "zone", "west"));
    let other = host.connect();
    let _database = finish(other.register(Service::new("db", 5432).no_check()))?;
    while finish(watch.next()).expect("it goes on").is_empty() {}
    Ok(())
}

/// A loaded machine may restart the agent too slowly. Then the lease must end by the clock, and the test tries again.
#[test]
fn a_lease_survives_a_quick_restart_of_the_agent() {
    let mut host = Host::new("127.85.7.1", "");
    let cluster = host.connect();
    let survives = || {
        let lease = finish(cluster.lease("leader").acquire()).expect("it is granted");
        let mut events = cluster.events("none");
        host.stop("TERM");
        // After the gap, no renewal by the old agent can arrive.
        assert_eq!(finish(events.next()), Some(Err(Missed::Disconnected)));
        let expiry = Instant::now() + lease.remaining();
        host.start_again();
        let outcome = finish(lease.run(Timer::at(expiry)));
        assert!(matches!(outcome, Ok(_) | Err(StopReason::NotRenewed)), "{outcome:?}");
        outcome.is_ok()
    };
    wait_until("a lease survives", survives, String::new);
}

#[test]
fn a_lease_ends_by_the_clock_if_the_agent_hangs() -> Result<(), Error> {
    let host = Host::new("127.85.8.1", "");
    let cluster = host.connect();
    let lease = finish(cluster.lease("leader").acquire())?;
    host.agent.signal("STOP");
    assert_eq!(finish(lease.must_stop()), StopReason::NotRenewed);

    host.agent.signal("CONT");
    finish(cluster.members())?;
    assert!(!lease.is_held(), "the end is final");
    let token = lease.token();
    drop(lease);
    assert!(finish(cluster.lease("leader").acquire())?.token() > token);
    Ok(())
}

#[test]
fn leaving_withdraws_the_program_and_keeps_the_agent() -> Result<(), Error> {
    let host = Host::new("127.85.9.1", "");
    let (cluster, other) = (host.connect(), host.connect());
    let _registration = finish(cluster.register(Service::new("web", 8080).no_check()))?;
    let mut watch = other.watch_service("web");
    while finish(watch.next()).expect("it runs").is_empty() {}

    finish(cluster.leave());
    assert!(matches!(finish(cluster.members()), Err(Error::Closed)));
    assert_eq!(finish(other.instances("web"))?, []);
    let listed = client(Program::Villein, &host.agent, &["members", "-status=alive"]);
    assert!(listed.stdout.starts_with("host "), "{listed:?}");
    Ok(())
}
