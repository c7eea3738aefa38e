//! Waiting, and members on loopback.

pub(crate) mod guest;

use futures_lite::future;
use smol::Timer;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use villein::{Builder, Cluster, Error};

/// How long anything may take that is expected to happen, even on a loaded machine.
pub(crate) const PATIENCE: Duration = Duration::from_mins(3);

/// A voter abstains for about this long after its start, so it is short.
pub(crate) const LEASE_TIME: Duration = Duration::from_secs(2);

/// Runs a future to its end.
#[track_caller]
pub(crate) fn finish<T>(work: impl Future<Output = T>) -> T {
    let timeout = async {
        Timer::after(PATIENCE).await;
        None
    };
    future::block_on(future::or(timeout, async { Some(Box::pin(work).await) })).expect("it finishes")
}

/// Polls until the condition holds, and returns whether it has.
#[must_use]
pub(crate) fn eventually(mut condition: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    while !condition() {
        if start.elapsed() > PATIENCE {
            return false;
        }
        thread::sleep(Duration::from_millis(20));
    }
    true
}

/// A member on a free port of a loopback address. Each test has its own `net`, so that a port that it frees stays free.
pub(crate) fn member(name: &str, net: u8) -> Builder {
    Builder::new(name).bind(([127, 84, net, 1], 0)).lease_time(LEASE_TIME)
}

/// The gossip address of a member.
pub(crate) async fn address(cluster: &Cluster) -> Result<SocketAddr, Error> {
    let members = cluster.members().await?;
    Ok(members.iter().find(|member| member.name == cluster.name()).expect("it knows itself").addr)
}

/// The path of a directory that does not exist yet, and is removed after the test.
pub(crate) struct Directory {
    path: PathBuf,
    _parent: TempDir,
}

impl Directory {
    pub(crate) fn new(name: &str) -> Directory {
        let parent = tempfile::tempdir().expect("the temporary directory can be made");
        Directory { path: parent.path().join(name), _parent: parent }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}
