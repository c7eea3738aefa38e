//! Drains across a downgrade and the next upgrade.

use super::catalog::downgrade;
use crate::harness::releases::released_binary;
use crate::support::Runtime;
use crate::support::host::{Host, succeeds, villein};
use serde_json::json;

/// A host with a drain of each kind, on which only `mail` is in service.
fn drained_host(ip: &str) -> Host {
    let services = [("db", 1), ("mail", 2), ("web", 3)]
        .map(|(name, port)| json!({"name": name, "port": port, "check": "true"}));
    let host = Host::new("host", ip, Runtime::Smol, |_| json!({"services": services}));
    succeeds(&host, "register -service=app -id=blue -port=4 -check=none");
    succeeds(&host, "register -service=api -id=green -port=5 -check=none");
    succeeds(&host, "drain -force -instance=db -instance=blue -service=API");
    succeeds(&host, "drain -force -service=Web -for=1h");
    host.sees("blue=drained db=drained green=drained mail=well web=drained");
    host
}

#[test]
fn drains_changed_after_a_downgrade_stay_changed_after_the_upgrade() {
    let Some(program) = released_binary() else { return };
    let mut host = drained_host("127.55.87.1");
    succeeds(&host, "register -service=app -id=absent -port=6 -check=none");
    succeeds(&host, "drain -force -instance=absent");
    succeeds(&host, "register -service=app -id=absent -port=6 -check=none -ttl=1s");
    host.sees("blue=drained db=drained green=drained mail=well web=drained");
    downgrade(&mut host, &program);
    host.sees("blue=drained db=drained green=drained mail=well web=drained");
    let status = villein(&host, "status").stdout;
    assert!(status.contains("blue") && !status.contains('~'), "{status}");
    succeeds(&host, "drain -instance=blue -service=api -off");
    succeeds(&host, "drain -force -instance=mail");
    host.restart("TERM");
    succeeds(&host, "register -service=app -id=absent -port=6 -check=none");
    host.sees("absent=drained blue=well db=drained green=well mail=drained web=drained");
}
