//! The application: a job that one member runs at a time. The example `simulated` tests this very code.

use std::time::Duration;
use villein::{Cluster, Error};

/// Calls `work` with the fencing token once a second while this member is the leader.
pub(crate) async fn run(cluster: &Cluster, work: impl AsyncFn(u64)) -> Result<(), Error> {
    loop {
        let lease = cluster.lease("report").acquire().await?;
        let job = async {
            loop {
                work(lease.token()).await;
                cluster.sleep(Duration::from_secs(1)).await;
            }
        };
        let Err(reason) = lease.run::<std::convert::Infallible>(job).await;
        println!("{} is no longer the leader: {reason}", cluster.name());
    }
}
