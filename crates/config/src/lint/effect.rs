//! Finds settings that are accepted, but do not do what they say.
//!
//! Each row of the table names what it [needs](super::needs); this module applies that to the merged settings.
//! Invariant: a harmless setting gets [`Severity::Info`], which changes no exit status.

use super::needs::{Context, EVENTS_FILE, Need, Unmet};
use super::{Flaw, dropped};
use crate::decoder::Decoded;
use crate::diagnostic::{Diagnostic, Severity};
use crate::entry::check::{self, CheckRule};
use crate::entry::duty::{self, LeaseScope};
use crate::entry::handler::Handler;
use crate::entry::join::Target;
use crate::entry::{service, site_check};
use crate::origins::Origins;
use crate::raw::{Record, Setting, Slot};
use crate::{File, values};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::slice;
use villein_core::store::VoterList;
use villein_core::text::Text;
use villein_model::floating::Address;
use villein_model::limits::REMARKS;

/// A warning, with the key and the line that it has in its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Located {
    /// Index of the file; `None` for the command line.
    pub file: Option<usize>,
    /// The warning.
    pub diagnostic: Diagnostic,
}

/// The warnings about these files, each with its path, and these flags. Harmful settings come first.
pub fn lint(files: &[(String, Decoded)], flags: &File) -> Vec<Located> {
    let origins = Origins::new(files.to_vec(), flags);
    let config = origins.merged();
    let mut of_merged = unmet_needs(&config);
    of_merged.extend(floating_seeds(&config));

    // Locating a warning reads all files, so only as many are kept as make the log say that there are more.
    of_merged.sort_by_key(|found| found.severity);
    of_merged.truncate(REMARKS + 1);

    let mut all = dropped::lint(files, flags, &config);
    all.extend(of_merged.into_iter().map(|found| {
        let (file, placed) = origins.place(found.clone().into());
        Located { file, diagnostic: Diagnostic::of(found.severity, placed) }
    }));
    all.sort_by_key(|found| found.diagnostic.severity);
    all
}

/// The note that `bootstrap_expect` is not the number of voters. It is for `validate` only, because an agent would
/// repeat it after the operator has chosen more voters.
pub fn voter_count(config: &File) -> Option<Diagnostic> {
    let voters = VoterList::SIZE;
    let expected = config.bootstrap_expect.filter(|expected| *expected > i64::from(voters))?;
    let flaw = Flaw::new(
        format!(
            "waits for {expected} hosts, but only {voters} become voters, so the store tolerates one failure"
        ),
        "for five or seven voters, run 'villein voters set NAME,NAME,...' once the store exists",
    );
    Some(Diagnostic::of(Severity::Info, flaw.at("bootstrap_expect")))
}

/// Checks the needs of all rows. An entry that cannot be parsed has an error already.
pub(crate) fn unmet_needs(config: &File) -> Vec<Diagnostic> {
    let top = Context { config, checks: &[], duty: None };
    let mut found = of_record(config, "", top);

    for (at, spec) in config.event_handlers.iter().enumerate() {
        if Handler::from_spec(spec).is_ok_and(|handler| handler.again) {
            let unmet = diagnose(&EVENTS_FILE, &format!("event_handlers[{at}]"), top);
            found.extend(
                unmet.map(|unmet| Diagnostic { reason: format!("'again' {}", unmet.reason), ..unmet }),
            );
        }
    }
    for (at, spec) in config.files.iter().enumerate() {
        found.extend(of_record(spec, &format!("files[{at}]."), top));
    }
    for (at, spec) in config.kv_tokens.iter().enumerate() {
        found.extend(of_record(spec, &format!("kv_tokens[{at}]."), top));
    }
    for (at, spec) in config.site_checks.iter().enumerate() {
        let Ok(site) = site_check::parse(spec) else { continue };
        found.extend(of_record(
            spec,
            &format!("site_checks[{at}]."),
            Context { checks: &[site.rule], ..top },
        ));
    }
    for (at, spec) in config.checks.iter().enumerate() {
        let Ok(rule) = check::parse(spec) else { continue };
        found.extend(of_record(spec, &format!("checks[{at}]."), Context { checks: &[rule], ..top }));
    }

    for (at, spec) in config.services.iter().enumerate() {
        let Ok(rule) = service::parse(spec) else { continue };
        found.extend(of_record(spec, &format!("services[{at}]."), Context { checks: &rule.checks, ..top }));

        // The service's own check, if it has one, precedes the listed checks.
        let listed = &rule.checks[rule.checks.len().saturating_sub(spec.checks.len())..];
        for (number, (spec, check)) in spec.checks.iter().zip(listed).enumerate() {
            let context = Context { checks: slice::from_ref(check), ..top };
            found.extend(of_record(spec, &format!("services[{at}].checks[{number}]."), context));
        }
    }

    if duty::validate(config).errors.is_empty() {
        let scope = LeaseScope { node_name: &Text::default(), time: values::lease_time(config), voters: &[] };
        for (at, (spec, rule)) in config.duties.iter().zip(duty::rules(&config.duties, scope)).enumerate() {
            let checks: Vec<CheckRule> = rule.check.iter().chain(&rule.leader_check).cloned().collect();
            let context = Context { config, checks: &checks, duty: Some(&rule) };
            found.extend(of_record(spec, &format!("duties[{at}]."), context));
        }
    }
    found
}

fn of_record<R: Record>(record: &R, prefix: &str, context: Context<'_>) -> Vec<Diagnostic> {
    let mut record = record.clone();
    let mut found = Vec::new();
    for (setting, slot) in record.places() {
        let needs = setting.needs;
        if asks_for_something(setting, &slot) {
            found.extend(
                needs.iter().filter_map(|need| diagnose(need, &format!("{prefix}{}", setting.key), context)),
            );
        }
    }
    found
}

fn diagnose(need: &Need, key: &str, context: Context<'_>) -> Option<Diagnostic> {
    let Unmet { severity, reason, remedy } = need.check(context)?;
    Some(Diagnostic { remedy, ..Diagnostic::new(severity, key, reason) })
}

/// Generated files often spell out defaults and turn off what they do not use, which is no mistake.
fn asks_for_something(setting: &Setting, slot: &Slot<'_>) -> bool {
    match slot {
        Slot::Flag(flag) => **flag == Some(true),
        Slot::Text(Some(text)) => !text.is_empty() && !text.eq_ignore_ascii_case(setting.default.as_bytes()),
        Slot::Number(Some(number)) | Slot::Positive(Some(number)) => number.to_string() != setting.default,
        other => other.is_set(),
    }
}

/// Finds join addresses that a duty moves. Either a host's own address is made to float, or hosts wait for an address
/// that exists only after they have joined.
fn floating_seeds(config: &File) -> Vec<Diagnostic> {
    let addresses = config.duties.iter().flat_map(|duty| &duty.addresses);
    let floating: BTreeSet<IpAddr> =
        addresses.filter_map(|text| Some(text.to_string().parse::<Address>().ok()?.prefix.ip)).collect();

    let mut found = Vec::new();
    for (key, seeds) in [("retry_join", &config.retry_join), ("start_join", &config.start_join)] {
        for (at, text) in seeds.iter().enumerate() {
            if let Ok(Target::Address(seed)) = Target::parse(text, 0)
                && floating.contains(&seed.ip())
            {
                let flaw = Flaw::new(
                    format!(
                        "{} is also a floating address in 'duties', so only the duty's leader has it",
                        seed.ip()
                    ),
                    "join the hosts at their own addresses, and give the duty an address that no host uses",
                );
                found.push(Diagnostic::of(Severity::Warning, flaw.at(&format!("{key}[{at}]"))));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests;
