//! The instances that release 0.4.0 cannot represent.

use crate::harness::on_every_runtime;
use crate::harness::releases::V0_4;
use crate::support::Runtime;
use crate::support::host::succeeds;
use crate::upgrade::catalog::{downgrade, hosts};

on_every_runtime! {
    release_0_4_skips_only_what_it_cannot_represent,
}

fn release_0_4_skips_only_what_it_cannot_represent(runtime: Runtime) {
    let Some(program) = V0_4.binary() else { return };
    let [mut new, old] = hosts(runtime, &program, "127.55.45");
    succeeds(&new, &format!("join {}", old.ip));
    succeeds(&new, "register -service=my_app -id=named -port=81 -check=none");
    succeeds(&new, "register -service=db -id=external -port=82 -address=db.example -check=none");
    succeeds(&new, "register -service=web -id=plain -port=83 -check=none");
    old.sees("plain=well");
    let status = succeeds(&new, "status");
    assert!(
        status.contains("old") && status.contains("cannot see all instances of db and my_app"),
        "{status}"
    );

    downgrade(&mut new, &program);
    succeeds(&new, "register -service=web -id=later -port=84 -check=none");
    old.sees("later=well plain=well");
}
