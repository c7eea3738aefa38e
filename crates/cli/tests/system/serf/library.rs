//! The crate `villein` as a member of a Serf cluster.

use crate::harness::has_serf;
use crate::support::Program;
use crate::support::library::work_with;
use crate::upgrade::library::assert_is_unsupported;
use villein::Error;

#[test]
fn connect_to_serf_is_unsupported() {
    if has_serf() {
        assert_is_unsupported("serf", "127.85.5.1");
    }
}

#[test]
fn embedded_member_works_with_serf() -> Result<(), Error> {
    if has_serf() { work_with(Program::Serf, 1) } else { Ok(()) }
}
