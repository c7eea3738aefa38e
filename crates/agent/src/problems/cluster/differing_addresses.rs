//! Warns of duties whose hosts have different floating addresses.
//!
//! The problem belongs to no host, because nobody can tell which list is wrong. Invariant: it follows from the current catalog, and
//! not from cached answers, because `drain` takes its absence for acceptance.

use crate::cx::Cx;
use crate::features::duties::AddressSet;
use crate::view::View;
use villein_core::text::Text;
use villein_model::limits::PROBLEM_NAMES;
use villein_model::problem::{Code, Problem, listed};
use villein_model::remedy;

pub(super) fn problems(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let problem = |(duty, sets): (&Text, Vec<AddressSet>)| {
        let lists: Vec<String> = sets.iter().take(PROBLEM_NAMES).map(|set| describe(set, &sets)).collect();
        Problem::new(
            Code::DutyAddressesDiffer,
            "different addresses on its hosts",
            remedy::differing_addresses(),
        )
        .of(duty.to_string())
        .because(&lists.join("; "))
    };
    view.features.duties.report().differing_addresses(cx.lists).into_iter().map(problem).collect()
}

/// `10.0.0.100 on lb1 and lb2`
fn describe(set: &AddressSet, all: &[AddressSet]) -> String {
    // A long list is cut short, so the addresses that another host lacks come first.
    let mut ips = set.ips.clone();
    ips.sort_by_cached_key(|ip| all.iter().all(|other| other.ips.binary_search(ip).is_ok()));

    let ips: Vec<Text> = ips.iter().map(|ip| ip.to_string().into()).collect();
    let ips = if ips.is_empty() { "none".to_owned() } else { listed(&ips) };
    format!("{ips} on {}", listed(&set.hosts))
}
