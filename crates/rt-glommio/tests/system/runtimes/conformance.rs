//! This runtime does what every runtime must, where the machine has io_uring.

use crate::{event_loop, exclusive};
use villein_rt_glommio::{Glommio, Uring};

#[test]
fn runtime_conforms() {
    let _exclusive = exclusive();
    if event_loop().is_some() {
        villein_host::conformance::all(|boot| Glommio::new().expect("it was here a moment ago").run(boot));
    }
}

#[test]
fn connections_conform() {
    let _exclusive = exclusive();
    if let Some(event_loop) = event_loop() {
        event_loop.block_on(villein_host::connections::<Uring>());
    }
}
