//! What a program is told when its view is unsure, and the settings that must match its cluster.

use crate::support::{Directory, address, finish, member};
use std::time::Duration;
use villein::{CloseReason, ConnectionState, Error, Instance, Profile, Service};

const KEYS: [&str; 2] = ["MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA=="];

#[test]
fn first_replica_sees_its_own_instance_before_it_joins() -> Result<(), Error> {
    finish(async {
        let first = member("a", 72).seeds(["127.84.72.2"]).start().await?;
        let _registration = first.register(Service::new("web", 80).no_check()).await?;
        let mut watch = first.watch_service("web");
        while !watch.next().await.expect("it goes on").iter().any(Instance::is_healthy) {}
        assert_eq!(first.state(), ConnectionState::Joining);
        let second = member("b", 72).start().await?;
        first.join([address(&second).await?]).await?;
        first.joined().await?;
        first.leave().await;
        assert_eq!(first.state(), ConnectionState::Closed(CloseReason::Left));
        Ok(())
    })
}

#[test]
fn second_copy_fails_with_name_taken() -> Result<(), Error> {
    finish(async {
        let start = async |name, seeds: &[_]| {
            member(name, 73).failure_after(Duration::from_mins(3)).seeds(seeds).start().await
        };
        let first = start("a", &[]).await?;
        let seeds = [address(&first).await?];
        let others = [start("b", &seeds).await?, start("c", &seeds).await?];
        for other in &others {
            other.joined().await?;
        }
        let copy = start("c", &seeds).await?;
        let last = futures_lite::StreamExt::last(copy.watch_state()).await;
        assert_eq!(last, Some(ConnectionState::Closed(CloseReason::NameTaken)));
        assert!(matches!(copy.lease("job").acquire().await, Err(Error::NameTaken)));
        assert!(matches!(copy.members().await, Err(Error::NameTaken)));
        Ok(())
    })
}

#[test]
fn label_and_keys_decide_who_joins() -> Result<(), Error> {
    finish(async {
        let (dir, builder) = (Directory::new("keys"), |name| member(name, 74).profile(Profile::Local));
        let first = builder("a").label("shop").key(KEYS[0]).start().await?;
        // The stored keys yield to each new deployment.
        for (label, keys, joins) in [("shop", [1, 1], false), ("blog", [0, 1], false), ("shop", [0, 1], true)]
        {
            let other = builder("b")
                .state_dir(dir.path())
                .label(label)
                .key(KEYS[keys[0]])
                .accept_key(KEYS[keys[1]])
                .start()
                .await?;
            assert_eq!(other.join([address(&first).await?]).await.is_ok(), joins, "{label} {keys:?}");
            other.leave().await;
        }
        let [old, new] = [("c", 0), ("d", 1)]
            .map(|(name, key)| builder(name).key(KEYS[key]).accept_key(KEYS[1 - key]).start());
        let (old, new) = (old.await?, new.await?);
        new.join([address(&old).await?]).await
    })
}

#[test]
fn errors_name_the_methods() -> Result<(), Error> {
    let builder = || member("a", 75);
    let seeds = ["", "a:1,b:2", "http://x:1/"].map(|seed| (builder().seeds([seed]), "Builder::seeds"));
    for (builder, expected) in seeds.into_iter().chain([
        (builder().voters(["a", "b"]), "Builder::voters"),
        (builder().key("secret"), "Builder::key"),
        (builder().accept_key(KEYS[0]), "Builder::key"),
        (builder().join_token("secret"), "Builder::join_token"),
        (builder().interface("absent0"), "network interface"),
    ]) {
        let error = finish(builder.start()).expect_err(expected).to_string();
        assert!(error.contains(expected) && !error.contains("secret"), "{error}");
    }
    let cluster = finish(builder().start())?;
    let error = finish(cluster.register(Service::new("web", 80).check_interval(Duration::from_millis(1))))
        .expect_err("it is too short");
    assert!(error.to_string().contains("Service::check_interval"), "{error}");
    assert!(matches!(finish(cluster.kv().get("a")), Err(Error::NoStore)));
    Ok(())
}
