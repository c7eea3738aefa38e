//! The crate `villein` as a member of a Serf cluster.

use crate::harness::has_serf;
use crate::support::Program;
use crate::support::library::work_with;
use villein::Error;

#[test]
fn embedded_member_works_with_serf() -> Result<(), Error> {
    if has_serf() { work_with(Program::Serf, 1) } else { Ok(()) }
}
