//! A member whose agent runs again without the cluster's key, as after a reinstallation. Both sides learn of it when the
//! cluster tries to reconnect.
//!
//! Invariant: a host that is no member cannot raise a problem in a cluster.

use crate::cx::Cx;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use villein_core::member::MemberHead;
use villein_core::text::Text;
use villein_model::limits::PROBLEM_NAMES;
use villein_model::presence::Presence;
use villein_model::problem::{Code, Dependency, Problem, Severity};
use villein_model::remedy::{self, argument};
use villein_model::text::escape;

/// What the cluster says of such a member.
pub(crate) const RUNS_WITHOUT_KEY: &str =
    "its agent runs without the encryption key, as after a reinstallation";

/// The warning of the host without the key, or the notes of a member that has met such hosts.
pub(super) fn problems(cx: &Cx<'_>) -> Vec<Problem> {
    if cx.node.keyring().is_none() {
        return Vec::from_iter(of_keyless_host(cx));
    }

    let addresses: BTreeSet<IpAddr> = cx.node.keyless_peers().collect();
    if addresses.is_empty() {
        return Vec::new();
    }
    let members = MemberHead::all(cx.node).filter(|member| {
        addresses.contains(&member.addr.ip().to_canonical())
            && Presence::of_member(*member, cx.node) == Presence::Failed
    });
    members.take(PROBLEM_NAMES).map(|member| note(member.name)).collect()
}

fn of_keyless_host(cx: &Cx<'_>) -> Option<Problem> {
    let caller = cx.node.encrypted_callers().next().filter(|_| cx.node.stats().members == 1)?;
    let what = format!(
        "runs without an encryption key, but an encrypted cluster at {caller} still has it as a member"
    );
    Some(Problem::new(Code::KeyMissing, &what, remedy::missing_key(caller)))
}

fn note(member: &[u8]) -> Problem {
    let what = format!("cannot reconnect to {}", escape::line(member));
    Problem::new(Code::KeyMissing, &what, remedy::reinstalled_host(argument(member)))
        .with_severity(Severity::Info)
        .because(RUNS_WITHOUT_KEY)
        .depending_on([Dependency::Member(member.into())])
}

/// Those notes, by the member that each is about.
#[derive(Debug, Default)]
pub(super) struct KeylessHosts(BTreeMap<Text, Problem>);

impl KeylessHosts {
    pub(super) fn add(&mut self, note: Problem) {
        if let [Dependency::Member(host)] = &note.dependencies[..] {
            self.0.insert(host.clone(), note);
        }
    }

    /// The failure of a host, with the reason and the remedy of the note about that host if there is one.
    pub(super) fn with_reason(&self, host: &Text, mut failure: Problem) -> Problem {
        if let Some(note) = self.0.get(host) {
            failure.why.clone_from(&note.why);
            failure.remedy.clone_from(&note.remedy);
        }
        failure
    }
}
