//! Follows the paths of the manual's first page as a reader does, with the commands and files of their pages.
//!
//! The pages that need systemd share one cluster of booted hosts, because booting costs more than any of them.

mod addresses_and_jobs;
mod cluster;
mod containers;
mod guide;
mod services;

use self::cluster::Cluster;
use crate::harness::booted::can_boot;
use crate::harness::has_programs;

#[test]
fn guides_on_booted_hosts_print_what_they_show() {
    if !has_programs(&["haproxy", "busybox", "curl", "dig", "dnsmasq", "jq", "ip"]) || !can_boot() {
        return;
    }
    let cluster = &Cluster::form();
    services::list_hosts(cluster);
    services::declare_service(cluster);
    services::balance(cluster);
    services::deploy(cluster);
    addresses_and_jobs::float_address(cluster);
    addresses_and_jobs::run_singleton(cluster);
    addresses_and_jobs::lock(cluster);
    addresses_and_jobs::run_cron_jobs(cluster);
    services::resolve(cluster);
}
