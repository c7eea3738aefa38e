//! Each setting and each RPC command is in some world, or is listed here with the reason why not.

use std::collections::BTreeSet;

use super::Usage;
use crate::agents::episodes::{Selection, Trial};
use crate::agents::plan::{Ending, Plan, Store};
use crate::agents::{bootstrap, elections, operator, run};
use crate::seed::Seed;
use villein_config::raw::all_settings;
use villein_rpc::Request;

/// Rounds with a world of each kind, after which all that is still unused counts as forgotten.
const ROUNDS: u32 = 90;

/// A reason, and the names to which it applies.
type Exemption = (&'static str, &'static str);

const UNUSED_SETTINGS: [Exemption; 9] = [
    (
        "Only the driver reads it, and the simulator takes the driver's place.",
        "runtime bind advertise interface rpc_addr rpc_socket catalog_socket run_dir events_file record record_limit \
         join_token_file exec.user",
    ),
    (
        "It concerns only where the log and the metrics go.",
        "log_level log_format enable_syslog syslog_facility statsd_addr statsite_addr",
    ),
    (
        "The simulated network has no multicast.",
        "discover mdns.interface mdns.disable_ipv4 mdns.disable_ipv6",
    ),
    (
        "It sets an option of the node, which the worlds of `swarm` vary without an agent.",
        "profile protocol label enable_compression disable_coordinates reconnect_timeout tombstone_timeout",
    ),
    (
        "It changes a time from which the rules take their bounds.",
        "failure_after away_time broadcast_timeout reconnect_interval retry_interval",
    ),
    (
        "It can make an agent exit, which the rule `KeepsRunning` forbids.",
        "start_join replay_on_join retry_max_attempts skip_leave_on_interrupt",
    ),
    (
        "It admits or refuses a single request or packet, whatever faults there are.",
        "rpc_auth rpc_changes http_read_token http_hosts http_register_loopback consul_maintenance_loopback \
         gossip_verify_incoming gossip_verify_outgoing skip_inbound_label_check validate_node_names user_event_size_limit \
         long_event_size_limit query_size_limit query_response_size_limit exec.authorized_keys exec.require_signature \
         kv_optional docker_image_labels allow_unencrypted_join",
    ),
    (
        "It only changes a name or the weight of a warning, or has no effect.",
        "role reclaim_time dns_domain consul_datacenter accept_warnings accept_single_voter exact_registrations",
    ),
    (
        "The truth has no model of it yet: two live hosts with one name, and instances of `villein register` that outlast a boot.",
        "disable_name_resolution keep_registrations",
    ),
];

const UNUSED_COMMANDS: [Exemption; 7] = [
    ("It admits or refuses a single client, whatever faults there are.", "auth exec-signed exec-proof"),
    ("Only clients of earlier releases and Serf's own send it.", "heed leave join respond"),
    ("Only the library sends it, which has a simulation of its own.", "state ack"),
    (
        "The command line sets a host up with it, and worlds give hosts their settings instead.",
        "token join-token encrypt reset",
    ),
    ("It reports work that has ended without its agent, as the worlds of `leases` do without RPC.", "ended"),
    ("Only the fleet rotates the gossip key to its end, and that is no random world.", "remove-key"),
    ("It only changes what `status` or a handler is told.", "dismiss dismiss-moves notify-test"),
];

#[test]
#[ignore = "slow"]
fn each_setting_and_command_is_in_a_world_or_has_a_reason() {
    let settings = all_settings().into_iter().map(|setting| setting.key).collect();
    let mut settings = Table::new(settings, &UNUSED_SETTINGS);
    let mut commands = Table::new(Request::COMMANDS.iter().copied().collect(), &UNUSED_COMMANDS);

    for round in 0..ROUNDS {
        for usage in worlds(round) {
            settings.strike(&usage.settings);
            commands.strike(&usage.commands);
        }
        if settings.missing.is_empty() && commands.missing.is_empty() {
            break;
        }
    }

    let missing: Vec<_> = settings.missing.iter().chain(&commands.missing).collect();
    let needless: Vec<_> = settings.needless.iter().chain(&commands.needless).collect();
    assert!(
        missing.is_empty() && needless.is_empty(),
        "no world uses {missing:?}: add each to one, or list it here; worlds use {needless:?}, which need no reason"
    );
}

/// What the worlds of one round use. Plain worlds have the most to vary.
fn worlds(round: u32) -> Vec<Usage> {
    let seed = Seed::new(format!("usage/{round}"));
    let plan = Plan { records_usage: true, ending: Ending::Brief, ..Plan::draw(seed.clone()) };
    let plan = if round == 1 { plan.with_store(Store::Lost) } else { plan };
    let mut all = vec![run::run(&plan, false).usage];

    if round.is_multiple_of(3) {
        let selection = Selection { records_usage: true, ..Selection::default() };
        let trials: [&Trial<'_>; 3] =
            [&|seed, selection| operator::run(seed, None, None, selection), &elections::run, &bootstrap::run];
        all.extend(trials.map(|trial| trial(&seed, &selection).usage));
    }
    all.into_iter().flatten().collect()
}

struct Table {
    missing: BTreeSet<&'static str>,
    exempt: BTreeSet<&'static str>,
    /// Those that are listed although a world uses them.
    needless: BTreeSet<String>,
}

impl Table {
    fn new(mut missing: BTreeSet<&'static str>, exemptions: &[Exemption]) -> Table {
        let exempt: BTreeSet<&str> =
            exemptions.iter().flat_map(|(_, names)| names.split_whitespace()).collect();
        for name in &exempt {
            assert!(missing.remove(name), "{name} is listed, but its table does not have it");
        }
        Table { missing, exempt, needless: BTreeSet::new() }
    }

    fn strike(&mut self, used: &BTreeSet<String>) {
        for name in used {
            self.needless.extend(self.exempt.contains(name.as_str()).then(|| name.clone()));
            self.missing.remove(name.as_str());
        }
    }
}
