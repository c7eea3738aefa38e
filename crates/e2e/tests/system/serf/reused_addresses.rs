//! Another cluster, of Serf or of this build, takes over the address of a seed.

use crate::harness::has_serf;
use crate::support::Program;
use crate::upgrade::reused_addresses::two_clusters_stay_two;

#[test]
fn villein_cluster_at_a_seed_address_is_not_joined() {
    two_clusters_stay_two(Program::Villein.path(), "127.83.1");
}

#[test]
fn serf_cluster_at_a_seed_address_is_not_joined() {
    if has_serf() {
        two_clusters_stay_two("serf", "127.83.2");
    }
}
