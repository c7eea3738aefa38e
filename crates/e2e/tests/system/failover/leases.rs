//! Leases that expire, which takes their full time.

use crate::harness::on_every_runtime;
use crate::runtimes::agents::duties::{Hosts, held, lock, next};
use crate::support::Runtime;
use villein_rpc::response::LeaseRecord;

on_every_runtime! {
    lease_expires_after_its_client_disconnects,
}

fn lease_expires_after_its_client_disconnects(runtime: Runtime) {
    let hosts = Hosts::new(runtime, 2, &["a"], "");
    let mut one = hosts.client(0);
    one.lock(lock("vip")).expect("it is accepted");
    let lease = held(&mut one);
    drop(one);
    hosts.agents[0].wait_for("the client that held vip disconnected");
    let mut two = hosts.client(0);
    two.lock(lock("vip")).expect("it is accepted");
    assert_eq!(next(&mut two), LeaseRecord::Taken { waits: true, why: "this host already holds it".into() });
    // The time of the lease has passed on the clock of both.
    let later = held(&mut two);
    assert!(later.until >= lease.until + (later.until - later.stop), "{lease:?} {later:?}");
}
