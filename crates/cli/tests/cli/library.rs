//! The crate `villein` beside real agents: as a member of their cluster, and as the client of one.

use crate::support::library::{connector, finish, has_tag, succeed, until, work_with};
use crate::support::{Agent, Program, TempDir, client, wait_until};
use smol::Timer;
use std::time::Instant;
use villein::{Cluster, Connector, Error, Instance, Missed, Service, StopReason};

/// A host whose agent is the only voter, and can be restarted.
struct Host {
    agent: Agent,
    dir: TempDir,
    ip: &'static str,
}

impl Host {
    /// `more` has further keys of the configuration, each after a comma.
    fn new(ip: &'static str, more: &str) -> Host {
        let dir = TempDir::new("library");
        let root = dir.root().display();
        let settings = format!(
            r#"{{"lease_voters": ["host"], "lease_time": "4s", "run_dir": "{root}", "snapshot_path": "{root}/snapshot",
                "rpc_socket": "{root}/rpc.sock"{more}}}"#
        );
        std::fs::write(dir.path("agent.json"), settings).expect("the directory is writable");
        Host { agent: Host::start(ip, &dir), dir, ip }
    }

    fn start(ip: &str, dir: &TempDir) -> Agent {
        let config = format!("-config-file={}", dir.path("agent.json").display());
        Agent::on_loopback(Program::Villein, ip, "host", &[&config])
    }

    fn stop(&mut self, signal: &str) {
        self.agent.signal(signal);
        self.agent.wait();
    }

    fn start_again(&mut self) {
        self.agent = Host::start(self.ip, &self.dir);
    }

    fn connect(&self) -> Cluster {
        finish(connector(&self.agent).connect()).expect("the agent accepts it")
    }
}

#[test]
fn embedded_member_works_with_villein() -> Result<(), Error> {
    work_with(Program::Villein, 2)
}

#[test]
fn connect_over_tcp_and_socket_needs_the_token() -> Result<(), Error> {
    let host = Host::new("127.85.3.1", r#", "rpc_auth": "secret""#);
    for place in [connector(&host.agent), Connector::new().socket(host.dir.path("rpc.sock"))] {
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
fn revoked_program_keeps_its_lease_until_it_releases_it() -> Result<(), Error> {
    let host = Host::new("127.85.41.1", r#", "rpc_auth": "old-secret""#);
    let cluster = finish(connector(&host.agent).token("old-secret").connect())?;
    let lease = finish(cluster.lease("job").acquire())?;

    let settings = host.dir.read("agent.json").replace("old-secret", "new-secret");
    std::fs::write(host.dir.path("agent.json"), settings).expect("the directory is writable");
    host.agent.signal("HUP");
    host.agent.wait_for("configuration read again");
    let refused = finish(cluster.send_event("deploy", ""));
    assert!(matches!(refused, Err(Error::PermissionDenied(_))), "{refused:?}");
    assert_eq!(cluster.state(), villein::ConnectionState::Partitioned);
    let mut last = lease.remaining();
    let is_renewed = || std::mem::replace(&mut last, lease.remaining()) < last;
    wait_until("the lease is renewed", is_renewed, || host.agent.output());

    drop(lease);
    host.agent.wait_for("released job");
    Ok(())
}

#[test]
fn connect_error_names_the_address() {
    let mut host = Host::new("127.85.4.1", "");
    host.stop("KILL");
    let socket = host.dir.path("rpc.sock").display().to_string();
    for (place, name) in
        [(connector(&host.agent), &host.agent.rpc), (Connector::new().socket(&socket), &socket)]
    {
        let outcome = finish(place.connect());
        let Err(Error::Connect { address, source }) = &outcome else { panic!("{outcome:?}") };
        assert_eq!((address, source.kind()), (name, std::io::ErrorKind::ConnectionRefused));
    }
}

#[test]
fn streams_and_registrations_survive_agent_restart() -> Result<(), Error> {
    let mut host = Host::new("127.85.6.1", "");
    let cluster = host.connect();
    let (mut changes, mut events) = (cluster.member_changes(), cluster.events("deploy"));
    let mut watch = cluster.watch_service("db");
    let _registration = finish(cluster.register(Service::new("web", 8080).no_check()))?;

    host.stop("KILL");
    assert_eq!(finish(events.next()), Some(Err(Missed::Disconnected)));
    assert!(matches!(finish(cluster.members()), Err(Error::Disconnected)));
    // Without its files, the next agent can learn of the instance only from the program.
    for entry in std::fs::read_dir(host.dir.root()).expect("it exists").flatten() {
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
fn lease_survives_quick_agent_restart() {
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
fn lease_expires_if_the_agent_hangs() -> Result<(), Error> {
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
fn leave_deregisters_and_keeps_the_agent() -> Result<(), Error> {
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

/// The other end of a relay to the agent, which stops forwarding when the sender is dropped. To the agent, that is a stopped process.
fn stoppable_relay(host: &Host) -> (Connector, std::sync::mpsc::Sender<()>) {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    let (listener, (running, stop)) =
        (TcpListener::bind((host.ip, 0)).expect("it is free"), std::sync::mpsc::channel());
    let (address, agent) = (
        listener.local_addr().expect("it is bound"),
        TcpStream::connect(&host.agent.rpc).expect("it listens"),
    );
    std::thread::spawn(move || {
        let (program, mut buffer) = (listener.accept().expect("the program connects").0, [0; 4096]);
        std::thread::scope(|scope| {
            scope.spawn(|| std::io::copy(&mut &agent, &mut &program));
            while let Ok(length @ 1..) = (&program).read(&mut buffer)
                && stop.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty)
                && (&agent).write_all(&buffer[..length]).is_ok()
            {}
        });
    });
    (Connector::new().address(address), running)
}

#[test]
fn stopped_leader_loses_its_lease() -> Result<(), Error> {
    let host = Host::new("127.85.70.1", "");
    let (relay, running) = stoppable_relay(&host);
    let first = finish(finish(relay.connect())?.lease("job").acquire())?;
    drop(running);
    let second = finish(host.connect().lease("job").acquire())?;
    assert!(!first.is_held() && second.token() > first.token());
    host.agent.wait_for("has not acknowledged");
    Ok(())
}

#[test]
fn program_with_a_token_uses_leases_and_keys_across_a_rotation() -> Result<(), Error> {
    let host = Host::new("127.85.71.1", r#", "failure_after": "3m""#);
    let token = client(Program::Villein, &host.agent, &["init"]).stdout;
    let builder = villein::Builder::new("app")
        .bind(([127, 85, 71, 2], 7946))
        .failure_after(std::time::Duration::from_mins(3));
    let builder = builder.join_token(&token).state_dir(host.dir.path("app"));
    finish(async {
        let (app, mut watch) = (builder.clone().start().await?, host.connect().kv().watch_prefix("app/"));
        app.joined().await?;
        drop(app.lease("job").acquire().await?);
        assert_eq!(watch.next().await.transpose()?, Some(Vec::new()));
        let kv = app.kv();
        kv.put("app/a", [0, 255]).await?;
        let entry = kv.get("app/a").await?.expect("it was stored");
        assert_eq!(watch.next().await.transpose()?, Some(vec![entry.clone()]));
        for (index, swaps) in [(None, false), (Some(entry.index), true), (Some(entry.index), false)] {
            assert_eq!(kv.compare_and_swap("app/a", index, "two").await?, swaps);
        }
        let rotation = client(Program::Villein, &host.agent, &["keys", "-rotate"]);
        assert_eq!(rotation.status, Some(0), "{rotation:?}");
        app.leave().await;
        let app = builder.start().await?;
        app.joined().await?;
        let mut watch = app.kv().watch("app/a");
        assert_eq!(watch.next().await.transpose()?.flatten().map(|entry| entry.value), Some(b"two".into()));
        app.kv().delete("app/a").await?;
        assert_eq!(watch.next().await.transpose()?, Some(None));
        Ok(())
    })
}
