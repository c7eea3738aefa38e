//! Lints duties that run the packaged `hold-address`.
//!
//! Only the kernel can remove a floating address from a frozen host, and it must do so before a successor starts
//! (`leases.md 5`). A command that runs the script through another script is not recognised.

use super::Flaw;
use crate::File;
use crate::raw::RawDuty;
use villein_core::gotext::duration;
use villein_core::time::Duration;
use villein_model::limits::ADDRESS_EXPIRY_DELAY;

/// Lifetime that `hold-address` gives the address, by default and with `-short`.
const LIFETIME: Duration = Duration::from_secs(2);
const SHORT_LIFETIME: Duration = Duration::from_secs(1);

/// Returns the key and the warning for each duty whose address can outlast its lease, or get lost unnoticed.
pub(super) fn lint(file: &File) -> impl Iterator<Item = (String, Flaw)> {
    file.duties.iter().enumerate().filter_map(|(at, duty)| {
        Some((format!("duties[{at}].run"), of_duty(duty, non_negative(file.lease_time_ns))?))
    })
}

fn of_duty(duty: &RawDuty, lease_time: Option<Duration>) -> Option<Flaw> {
    let command = duty.run.as_ref()?.to_string();
    let mut words = command.split_whitespace().map(|word| word.trim_matches(['"', '\'']));
    let is_script = |word: &&str| word.rsplit('/').next() == Some("hold-address");
    words.find(is_script)?;
    if words.skip_while(|word| !word.ends_with('&') || word.ends_with("&&")).any(|word| is_script(&word)) {
        let reason =
            "holds several addresses in separate processes, so the duty does not fail over if one is lost";
        return Some(Flaw::new(reason, "list them in 'addresses' instead"));
    }
    // The default is long enough.
    let lease_time = lease_time?;
    let is_short = command.split_whitespace().any(|word| word == "-short");
    // The last renewal may be three tenths of the lease time old. The voters' extra tenth is for clock drift.
    let earliest_successor = lease_time * 7 / 10 + non_negative(duty.ends_in_ns).unwrap_or_default();
    let is_safe = |lifetime| lifetime + ADDRESS_EXPIRY_DELAY <= earliest_successor;
    if is_safe(if is_short { SHORT_LIFETIME } else { LIFETIME }) {
        return None;
    }
    let reason = format!(
        "with a lease_time of {}, a frozen host can still have the address when the next host takes over",
        duration(lease_time)
    );
    let remedy = match (is_safe(SHORT_LIFETIME), is_short) {
        (true, _) => "use 'hold-address -short'",
        (false, true) => "set lease_time to at least 3s on all hosts",
        (false, false) => "set lease_time to at least 3s on all hosts, and use 'hold-address -short'",
    };
    Some(Flaw::new(reason, remedy))
}

fn non_negative(nanos: Option<i64>) -> Option<Duration> {
    u64::try_from(nanos?).ok().map(Duration::from_nanos)
}
