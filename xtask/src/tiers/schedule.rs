//! Decides the phase of each system test, and when it starts.
//!
//! Most tests wait for a state, and pass however busy the machine is. A test that counts lost requests or expects a timely
//! drain does not, so it runs in a final, quiet phase.
//! Invariant: such a test fails in the shared phase (`harness/machine.rs`), so it cannot be missing from [`QUIET`].

use super::is_below;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::RangeInclusive;
use std::time::Duration;
use std::{fs, thread};

/// The tests and modules of the quiet phase, longest first.
const QUIET: &[&str] = &[
    "packaging::tutorial::tutorial_builds_a_site_that_survives_failures",
    "failover::outages",
    "services::availability",
    "docker::compose::guide_loses_no_request",
    "serf::booted_hosts",
    "docker::compose::mounted_file",
    "docker::compose::agent_container_is_recreated_and_a_killed_rollout_is_finished",
    "failover::agent_restarts",
    "consul::rollout",
    "services::sites",
    "services::load_balancers",
    "consul::traefik::polling_traefik_follows_health_drain_and_restart",
    "docker::haproxy_follows_scaled_restarted_and_killed_containers",
    "docker::instances_survive_agent_and_docker_restarts",
    "docker::rolling_replacement_loses_no_request",
    "consul::traefik::watching_traefik_follows_health_drain_and_restart",
    // These do much work within one of the agent's own timeouts.
    "runtimes::conformance",
    "services::handover::stopped_program_gets_its_file_delays_no_drain_and_is_reported",
    "consul::opentofu",
    "network::signed_exec::only_requests_signed_with_a_listed_key_run",
    "network::exec",
];

/// The tests and modules that start first in the shared phase, so that it does not end with one long test.
const LONG: &[&str] = &[
    "docker::agent_image::containers_and_host_form_a_cluster",
    "docker::compose::differential",
    "packaging::paths::guides_on_booted_hosts_print_what_they_show",
    "packaging::distribution::package_works_on_minimal_debian",
    "consul::linearizability",
    "docker::compose::daemon",
    "docker::compose::serving",
    "runtimes::rpc_clients::smol::subscriptions_may_close_during_events",
    "runtimes::rpc_clients::glommio::subscriptions_may_close_during_events",
    "ui::alerts",
    "services::ansible",
    "network::fuzz_corpus::fuzz_targets_pass_corpus",
    "services::large_cluster",
    "failover::planted_lease_bugs_are_found",
    "failover::planted_guard_bugs_are_found",
    "failover::planted_address_bugs_are_found",
    "serf::transcripts",
    "docker::compose::failures",
    "docker::compose::the_users_files_and_exclusive_services_are_left_alone",
    "network::address_changes::crashed_host_rejoins_at_a_new_address",
    "services::dns_srv::caddy_has_dynamic_upstreams",
    "services::loaded_files::deleted_file_that_haproxy_needs_to_start_is_a_warning",
];

/// A part of a run. The next phase starts when all tests of this one have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Shared,
    Quiet,
}

impl Phase {
    pub(super) const ALL: [Phase; 2] = [Phase::Shared, Phase::Quiet];

    pub(super) fn of(tier: &str, test: &str) -> Phase {
        if tier == "extended" || QUIET.iter().any(|path| is_below(test, path)) {
            Phase::Quiet
        } else {
            Phase::Shared
        }
    }

    /// The value of `VILLEIN_TEST_PHASE`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Phase::Shared => "shared",
            Phase::Quiet => "quiet",
        }
    }

    /// How many tests run at a time: at least the first number, and up to the second one while the CPUs keep up.
    pub(super) fn concurrency(self) -> RangeInclusive<usize> {
        match self {
            Phase::Shared => 5..=14,
            Phase::Quiet => 3..=3,
        }
    }
}

/// Watches the machine for a moment, and returns whether at most two threads per CPU were runnable on average.
pub(super) fn has_spare_cpu() -> bool {
    const SAMPLES: usize = 12;
    let sample = |_| {
        thread::sleep(Duration::from_millis(25));
        other_runnable_threads(&fs::read_to_string("/proc/loadavg").ok()?)
    };
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    (0..SAMPLES).map(sample).sum::<Option<usize>>().is_some_and(|sum| sum <= 2 * cpus * SAMPLES)
}

/// The sort key of a test. Unlisted tests follow in the order of a hash, because the tests of one module tend to need the
/// same resource: all compute, or all wait.
pub(super) fn rank(test: &str) -> (usize, u64) {
    let place = QUIET.iter().chain(LONG).position(|path| is_below(test, path));
    (place.unwrap_or(usize::MAX), BuildHasherDefault::<DefaultHasher>::new().hash_one(test))
}

/// Fails if a listed path matches none of the system tests.
pub(super) fn check(tests: &[&str]) -> Result<(), String> {
    match QUIET.iter().chain(LONG).find(|path| !tests.iter().any(|test| is_below(test, path))) {
        Some(path) => Err(format!("{} lists {path}, but there is no such test", file!())),
        None => Ok(()),
    }
}

/// Parses `/proc/loadavg`, which also counts the thread that reads it.
fn other_runnable_threads(loadavg: &str) -> Option<usize> {
    let (runnable, _all) = loadavg.split(' ').nth(3)?.split_once('/')?;
    Some(runnable.parse::<usize>().ok()?.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_and_extended_tests_are_quiet() {
        assert_eq!(Phase::of("system", "consul::rollout::any"), Phase::Quiet);
        assert_eq!(Phase::of("system", "consul::any"), Phase::Shared);
        assert_eq!(Phase::of("extended", "consul::any"), Phase::Quiet);
    }

    #[test]
    fn load_leaves_out_the_reader() {
        assert_eq!(other_runnable_threads("0.20 0.18 0.12 3/80 11206\n"), Some(2));
        assert_eq!(other_runnable_threads(""), None);
    }

    #[test]
    fn long_tests_start_first() {
        assert!([LONG[0], LONG[1], "consul::any"].map(rank).is_sorted());
    }

    #[test]
    fn listed_path_without_test_fails() {
        let all = [QUIET, LONG].concat();
        assert_eq!(check(&all), Ok(()));
        assert!(check(&all[1..]).is_err_and(|error| error.contains(all[0])));
    }
}
