//! The crate `villein` as a member of a Serf cluster.

use crate::harness::has_serf;
use crate::support::library::{connector, finish, work_with};
use crate::support::{Agent, Program};
use villein::Error;

#[test]
fn connect_to_serf_is_unsupported() {
    if !has_serf() {
        return;
    }
    let serf = Agent::on_loopback(Program::Serf, "127.85.5.1", "serf", &[]);
    let outcome = finish(connector(&serf).connect());
    assert!(matches!(outcome, Err(Error::UnsupportedAgent)), "{outcome:?}");
}

#[test]
fn embedded_member_works_with_serf() -> Result<(), Error> {
    if has_serf() { work_with(Program::Serf, 1) } else { Ok(()) }
}
