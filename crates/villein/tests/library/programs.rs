//! Whole programs on real sockets. They name each type and field that they use, so that a change of the interface fails here.

use futures_lite::future;
use std::net::SocketAddr;
use std::time::Duration;
use villein::{
    Builder, CloseReason, Cluster, ConnectionState, Connector, Entry, Error, Event, Health, Instance,
    KeyWatch, Kv, Leader, LeaderWatch, Member, MemberChange, MemberStatus, PrefixWatch, Profile, Response,
    Service, StateWatch,
};

const KEYS: [&str; 2] = ["MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA=="];
const PATIENCE: Duration = Duration::from_secs(120);

fn address(host: u8, port: u16) -> SocketAddr {
    ([127, 0, 4, host], port).into()
}

fn member(name: &str, host: u8) -> Builder {
    Builder::new(name).bind(address(host, 7946)).key(KEYS[0])
}

/// A member with the less common settings, and without a key.
fn labelled(name: &str, host: u8) -> Builder {
    Builder::new(name).bind(address(host, 7946)).label("shop").profile(Profile::Local).failure_after(PATIENCE)
}

/// Runs `work` on this thread, with the timer of `cluster` as a deadline.
fn run(cluster: &Cluster, work: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    future::block_on(future::or(Box::pin(work), async {
        cluster.sleep(PATIENCE).await;
        panic!("the program is stuck");
    }))
}

#[test]
fn embedded_members_share_events_queries_and_services() -> Result<(), Error> {
    let a = future::block_on(member("a", 1).start())?;
    run(&a, async {
        let mut changes = a.member_changes();
        let b = member("b", 2).tag("role", "app").seeds([address(1, 7946)]).start().await?;
        let Member { addr, tags, status, is_in_service, .. } = loop {
            match changes.next().await.expect("a runs") {
                MemberChange::Joined(member) if member.name == "b" => break member,
                _ => {}
            }
        };
        assert_eq!((addr, status, is_in_service), (address(2, 7946), MemberStatus::Alive, true));
        assert_eq!(tags["role"], "app");
        let mut seen_by_b = b.member_changes();
        while seen_by_b.next().await.expect("b runs").member().name != "a" {}

        let mut events = b.events("deploy");
        a.send_event("deploy", "v2").await?;
        let Event { payload, .. } = events.next().await.expect("b runs").expect("no event is missed");
        assert_eq!(payload, b"v2");

        let mut queries = b.queries("load");
        let mut responses = a.query("load").payload("1m").to("b").timeout(PATIENCE).send().await?;
        let query = queries.next().await.expect("b runs").expect("no query is missed");
        assert_eq!(query.payload(), b"1m");
        query.respond("0.5").await?;
        let Response { from, payload, is_truncated, .. } = responses.next().await.expect("b responds")?;
        assert_eq!((&*from, &*payload, is_truncated), ("b", &b"0.5"[..], false));

        let mut watch = a.watch_service("web");
        let blue = b.register(Service::new("web", 8080).id("blue").tag("version", "2").no_check()).await?;
        while !watch.next().await.expect("a runs").iter().any(Instance::is_healthy) {}
        let instances = a.instances("web").await?;
        let [Instance { member, id, addr, tags, health: Health::Healthy, .. }] = &instances[..] else {
            panic!("there is one healthy instance: {instances:?}");
        };
        assert_eq!((&**member, &**id, *addr, &*tags["version"]), ("b", "blue", address(2, 8080), "2"));
        blue.deregister().await?;
        while !watch.next().await.expect("a runs").is_empty() {}

        b.leave().await;
        while !matches!(changes.next().await.expect("a runs"), MemberChange::Left(_)) {}
        assert!(matches!(b.members().await, Err(Error::Closed)));
        Ok(())
    })
}

#[test]
fn connected_program_works_under_a_lease() -> Result<(), Error> {
    let agent = member("c", 3).voters(["c"]).lease_time(Duration::from_secs(2)).rpc_address(address(3, 7373));
    let agent = future::block_on(agent.start())?;
    run(&agent, async {
        let cluster = Connector::new().address(address(3, 7373)).connect().await?;
        assert_eq!(cluster.name(), "c");
        let mut tokens = Vec::new();
        while tokens.len() < 2 {
            let lease = cluster.lease("leader").holders(1).priority(5).acquire().await?;
            // On a busy machine, a lease may run out before the work begins.
            tokens.extend(lease.run(async { lease.token() }).await);
        }
        assert!(tokens[0] < tokens[1], "{tokens:?}");
        Ok(())
    })
}

#[test]
fn member_joins_finds_the_leader_and_drains() -> Result<(), Error> {
    let voting = |builder: Builder| builder.voters(["a"]).lease_time(Duration::from_secs(2));
    let a = future::block_on(voting(labelled("a", 11)).key(KEYS[0]).accept_key(KEYS[1]).start())?;
    run(&a, async {
        let b = voting(labelled("b", 12)).key(KEYS[1]).accept_key(KEYS[0]).start().await?;
        let mut states: StateWatch = b.watch_state();
        b.join([address(11, 7946)]).await?;
        b.joined().await?;
        while states.next().await.expect("b runs") != ConnectionState::Connected {}

        let mut leaders: LeaderWatch = b.watch_leader("job");
        let lease = a.lease("job").acquire().await?;
        let Leader { member, token, .. } = loop {
            if let Some(leader) = leaders.next().await.expect("b runs") {
                break leader;
            }
        };
        assert_eq!((&*member.name, token), ("a", lease.token()));
        assert!(b.leader("other").await?.is_none());

        let mut watch = a.watch_service("web");
        let registration = b.register(Service::new("web", 8080).no_check()).await?;
        while !watch.next().await.expect("a runs").iter().any(Instance::is_healthy) {}
        // On a busy machine, the confirmation may come too late. The instance is deregistered in any case.
        assert!(matches!(registration.drain().await, Ok(()) | Err(Error::NotReady(_))));
        while !watch.next().await.expect("a runs").is_empty() {}

        b.leave().await;
        assert_eq!(b.state(), ConnectionState::Closed(CloseReason::Left));
        Ok(())
    })
}

#[test]
fn keys_without_a_store_fail_with_no_store() -> Result<(), Error> {
    let cluster = future::block_on(labelled("c", 13).start())?;
    run(&cluster, async {
        let kv: Kv = cluster.kv();
        let entry = kv
            .get("limit")
            .await
            .map(|entry| entry.map(|Entry { key, value, index, .. }| (key, value, index)));
        assert!(matches!(entry, Err(Error::NoStore)), "{entry:?}");
        assert!(matches!(kv.clone().stale().list("app/").await, Err(Error::NoStore)));
        assert!(matches!(kv.put("limit", "1").await, Err(Error::NoStore)));
        assert!(matches!(kv.compare_and_swap("limit", Some(1), vec![2]).await, Err(Error::NoStore)));
        assert!(matches!(kv.delete("limit").await, Err(Error::NoStore)));
        let (mut key, mut prefix): (KeyWatch, PrefixWatch) = (kv.watch("limit"), kv.watch_prefix("app/"));
        assert!(matches!(key.next().await, Some(Err(Error::NoStore))));
        assert!(matches!(prefix.next().await, Some(Err(Error::NoStore))));
        assert!(kv.token("unknown").get("limit").await.is_err());
        Ok(())
    })
}

#[test]
fn invalid_join_token_or_interface_fails_the_start() {
    for builder in [labelled("d", 14).join_token("not a token"), Builder::new("e").interface("absent0")] {
        assert!(future::block_on(builder.start()).is_err());
    }
}
