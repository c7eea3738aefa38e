//! The connections of this runtime pass the checks of `villein-host`. The system tier runs the rest of that suite.

use villein_host::os::alone::alone;
use villein_rt_smol::{Smol, block_on};

#[test]
fn connections_conform() {
    alone(|| block_on(villein_host::connections::<Smol>()).expect("sockets can be waited for"));
}
