//! Embedded agents with real sockets on loopback.

use crate::support::guest::as_guest;
use crate::support::{Directory, PATIENCE, address, eventually, finish, member};
use futures_lite::{Stream, future};
use std::net::{TcpListener, UdpSocket};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;
use villein::{Builder, Cluster, Error, Instance, MemberChange, MemberChanges, Service, StopReason};

const KEY: &str = "oHIl8iABF8XThqK3BJTy/KqSypsCU5KpNORj0/I6lVU=";

/// Skips changes until `is_wanted` accepts one.
async fn until(changes: &mut MemberChanges, is_wanted: impl Fn(&MemberChange) -> bool) {
    while !is_wanted(&changes.next().await.expect("the agent runs")) {}
}

/// Waits until both members know each other.
async fn meet(a: &Cluster, b: &Cluster) {
    for (one, other) in [(a, b), (b, a)] {
        until(&mut one.member_changes(), |change| change.member().name == other.name()).await;
    }
}

/// Two members use each feature once.
async fn tour(net: u8) -> Result<(), Error> {
    let builder = |name| member(name, net).key(KEY).voters(["a"]);
    let a = builder("a").start().await?;
    let b = builder("b").tag("role", "app").seeds([address(&a).await?]).start().await?;
    meet(&a, &b).await;

    let mut changes = a.member_changes();
    b.set_tag("zone", "east").await?;
    until(&mut changes, |it| it.member().tags.values().eq(["app", "east"])).await;

    let mut events = b.events("deploy");
    a.send_event("deploy", "1.4").await?;
    assert_eq!(events.next().await.expect("it runs").expect("none is missed").payload, b"1.4");

    let mut queries = b.queries("load");
    let mut responses =
        a.query("load").payload("now").with_tag("role", "app").timeout(PATIENCE).send().await?;
    let query = queries.next().await.expect("it runs").expect("none is missed");
    assert_eq!(query.payload(), b"now");
    query.respond("0.7").await?;
    let response = responses.next().await.expect("b responds")?;
    assert_eq!((&*response.from, &*response.payload), ("b", &b"0.7"[..]));

    let registration = b.register(Service::new("web", 8080).no_check()).await?;
    let mut watch = a.watch_service("web");
    while !watch.next().await.expect("it runs").iter().any(Instance::is_healthy) {}
    let found: Vec<_> = a.instances("web").await?.into_iter().map(|it| (it.member, it.addr)).collect();
    assert_eq!(found, [("b".to_owned(), ([127, 84, net, 1], 8080).into())]);
    registration.deregister().await?;
    while !watch.next().await.expect("it runs").is_empty() {}

    let first = a.lease("leader").acquire().await?;
    assert!(b.lease("leader").try_acquire().await?.is_none() || !first.is_held(), "both hold the lease");
    let token = first.token();
    drop(first);
    let second = b.lease("leader").acquire().await?;
    assert!(second.token() > token);

    let b_address = address(&b).await?;
    let work = async move { second.must_stop().await };
    let ((), reason) = future::zip(b.leave(), work).await;
    // On a loaded machine, the lease may have run out already.
    assert!(matches!(reason, StopReason::Leaving | StopReason::NotRenewed), "{reason}");
    TcpListener::bind(b_address).and(UdpSocket::bind(b_address)).expect("the port is free");
    assert!(matches!(b.members().await, Err(Error::Closed)));
    assert_eq!(events.next().await, None);
    until(&mut changes, |change| matches!(change, MemberChange::Left(member) if member.name == "b")).await;
    a.leave().await;
    Ok(())
}

#[tokio::test]
async fn everything_works_under_tokio() {
    let outcome = tokio::time::timeout(PATIENCE, tokio::spawn(tour(1))).await;
    outcome.expect("it finishes").expect("it does not panic").expect("nothing fails");
}

#[test]
fn api_works_under_smol() {
    finish(smol::spawn(tour(2))).expect("nothing fails");
}

#[test]
fn api_works_under_plain_block_on() {
    finish(tour(3)).expect("nothing fails");
}

/// Spawning the tour shows that its futures are `Send`. These are the others, and what a task may own or share.
#[test]
fn handles_futures_and_streams_move_between_threads() {
    fn shared<T: Send + Sync + 'static>(value: T) -> T {
        value
    }
    fn stream(_: impl Stream + Unpin + Send + Sync + 'static) {}

    let task = smol::spawn(async {
        let builder = member("a", 4).voters(["a"]).tag("role", "app").rpc_address(([127, 84, 4, 1], 7373));
        let host = shared(shared(builder).start().await?);
        let cluster = shared(villein::Connector::new().address(([127, 84, 4, 1], 7373))).connect().await?;
        stream(cluster.member_changes());
        stream(cluster.events("deploy"));
        stream(cluster.queries("load"));
        stream(cluster.watch_service("web"));
        stream(shared(cluster.query("load")).send().await?);
        drop(shared(cluster.register(Service::new("web", 8080)).await?));
        cluster.remove_tag("role").await?;
        let lease = shared(shared(cluster.lease("leader")).acquire().await?);
        let _ = lease.run(cluster.sleep(Duration::from_millis(1))).await;
        host.members().await
    });
    assert!(shared(finish(task)).expect("nothing fails")[0].tags.is_empty());
}

#[track_caller]
fn failure(builder: Builder) -> Error {
    finish(builder.start()).expect_err("it cannot start")
}

#[test]
fn taken_port_is_named() {
    let owner = finish(member("a", 5).start()).expect("it starts");
    let taken = finish(address(&owner)).expect("it runs");
    for builder in [member("b", 5).bind(taken), member("b", 5).rpc_address(taken)] {
        let error = failure(builder);
        let is_named = |why: &str| why.contains(&taken.to_string()) && why.contains("in use");
        assert!(matches!(&error, Error::Start(why) if is_named(why)), "{error:?}");
    }
}

#[test]
fn invalid_settings_are_named() {
    let cases = [
        (member("", 6), "name"),
        (member("a", 6).key(""), "key"),
        (member("a", 6).key("not base64"), "key"),
        (member("a", 6).lease_time(Duration::ZERO), "lease_time"),
        (member("a", 6).voters(["a", "a", "b"]), "voters"),
        (member("a", 6).key("c2hvcnQ="), "key"),
        (member("a", 6).voters(["a", "b"]), "voters"),
        (member("a", 6).voters(["a"]).lease_time(Duration::from_millis(1)), "lease_time"),
        (member("a", 6).tag("long", &"x".repeat(600)), "tags"),
    ];
    for (builder, setting) in cases {
        let error = failure(builder);
        assert!(matches!(&error, Error::InvalidConfig(why) if why.contains(setting)), "{setting}: {error:?}");
    }
}

/// The connection then closes without a request to leave.
#[test]
fn panicking_waker_closes_cluster_and_agent() -> Result<(), Error> {
    struct Broken;
    impl Wake for Broken {
        fn wake(self: Arc<Self>) {
            panic!("the executor is broken");
        }
    }

    let a = finish(member("a", 10).start())?;
    let b = finish(member("b", 10).seeds([finish(address(&a))?]).start())?;
    finish(meet(&a, &b));
    let (b_address, mut changes, mut events) = (finish(address(&b))?, a.member_changes(), b.events("deploy"));
    finish(until(&mut changes, |change| change.member().name == "b"));
    let waker = Waker::from(Arc::new(Broken));
    assert!(pin!(events.next()).poll(&mut Context::from_waker(&waker)).is_pending());
    finish(a.send_event("deploy", "1.4"))?;

    finish(until(&mut changes, |change| matches!(change, MemberChange::Left(_))));
    assert!(matches!(finish(b.members()), Err(Error::Closed)));
    assert!(eventually(|| UdpSocket::bind(b_address).is_ok()), "the port is freed");
    Ok(())
}

#[test]
fn oversized_event_is_rejected() -> Result<(), Error> {
    let cluster = finish(member("a", 11).start())?;
    for size in [100 << 10, 2 << 20] {
        let outcome = finish(cluster.send_event("deploy", vec![0; size]));
        assert!(matches!(outcome, Err(Error::Rejected(_))), "{size}: {outcome:?}");
    }
    assert_eq!(finish(cluster.members())?.len(), 1);
    Ok(())
}

#[test]
fn lease_needs_voters() {
    let cluster = finish(member("a", 7).start()).expect("it starts");
    let outcome = finish(cluster.lease("leader").acquire());
    assert!(matches!(outcome, Err(Error::NoVoters)), "{outcome:?}");
}

/// Runs as a guest, because the children of other tests hold a copy of the locked file until they call exec.
#[test]
fn state_directory_is_exclusive() {
    as_guest(&[], share_state_directory);
}

fn share_state_directory() {
    let state = Directory::new("owner");
    let builder = member("a", 8).state_dir(state.path());
    let owner = finish(builder.clone().start()).expect("it starts");
    let (error, path) = (failure(builder.clone()), state.path().display().to_string());
    assert!(matches!(&error, Error::Start(why) if why.contains(&path)), "{error:?}");

    finish(owner.leave());
    drop(finish(builder.clone().start()).expect("leaving has freed the directory"));
    let mut next = None;
    let starts = || {
        next = finish(builder.clone().start()).ok();
        next.is_some()
    };
    assert!(eventually(starts), "dropping frees it too");
    finish(next.expect("it has started").leave());
}

/// Runs as a guest, because the children of other tests hold a copy of the freed port until they call exec.
#[test]
fn state_directory_rejoins_without_seeds() {
    as_guest(&[], || restart_with_state_directory().expect("nothing fails"));
}

fn restart_with_state_directory() -> Result<(), Error> {
    let state = Directory::new("restart");
    let a = finish(member("a", 9).voters(["b"]).start())?;
    let builder = member("b", 9).voters(["b"]).state_dir(state.path());
    let b = finish(builder.clone().seeds([finish(address(&a))?]).start())?;
    finish(meet(&a, &b));
    let (b_address, mut changes, mut events) = (finish(address(&b))?, a.member_changes(), b.events("deploy"));
    finish(until(&mut changes, |change| change.member().name == "b"));
    finish(a.send_event("deploy", "old"))?;
    assert_eq!(finish(events.next()).expect("it runs").expect("none is missed").payload, b"old");
    let token = finish(b.lease("leader").acquire())?.token();
    finish(b.leave());
    finish(until(&mut changes, |change| matches!(change, MemberChange::Left(_))));

    let b = finish(builder.bind(b_address).start())?;
    let mut events = b.events("deploy");
    finish(meet(&a, &b));
    assert!(finish(b.lease("leader").acquire())?.token() > token);
    finish(a.send_event("deploy", "new"))?;
    assert_eq!(finish(events.next()).expect("it runs").expect("none is missed").payload, b"new");
    finish(b.leave());
    Ok(())
}
