//! The findings of `doctor -security`. They are not problems: `status` and alerts never see them.
//!
//! Invariant: a finding names settings, addresses and paths, and never quotes a command or the contents of a file.

use crate::limits::{AUDIT_FINDINGS, AUDIT_TEXT};
use serde::{Deserialize, Serialize};
use villein_rpc::response::NOT_EXAMINED;

/// The kinds of findings that this release reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    GossipUnencrypted,
    ExecUnsigned,
    TokenInClear,
    SecretReadable,
    RpcOpen,
    LocalChanges,
    ConfigWritable,
    TokenReused,
    NotExamined,
}

/// Precedes the code of a finding that its host accepts. The message has no field for that, and release 0.7 still shows it.
const ACCEPTED: &str = "accepted:";

impl Kind {
    /// A host that was not examined can never pass.
    pub const ACCEPTABLE: [Kind; 8] = [
        Kind::GossipUnencrypted,
        Kind::ExecUnsigned,
        Kind::TokenInClear,
        Kind::SecretReadable,
        Kind::RpcOpen,
        Kind::LocalChanges,
        Kind::ConfigWritable,
        Kind::TokenReused,
    ];

    /// The kind that an entry of `accept_warnings` names.
    pub fn acceptable(entry: &[u8]) -> Option<Kind> {
        Kind::ACCEPTABLE.into_iter().find(|kind| kind.code().as_bytes() == entry.trim_ascii())
    }

    pub fn code(self) -> &'static str {
        match self {
            Kind::GossipUnencrypted => "gossip-unencrypted",
            Kind::ExecUnsigned => "exec-unsigned",
            Kind::TokenInClear => "token-in-clear",
            Kind::SecretReadable => "secret-readable",
            Kind::RpcOpen => "rpc-open",
            Kind::LocalChanges => "local-changes",
            Kind::ConfigWritable => "config-writable",
            Kind::TokenReused => "token-reused",
            Kind::NotExamined => NOT_EXAMINED,
        }
    }
}

/// One finding about a host. Its code is text, so that an agent can pass on the findings of a later release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exposure {
    pub code: String,
    pub is_critical: bool,
    pub what: String,
    pub remedy: String,
}

impl Exposure {
    pub fn new(kind: Kind, what: &str, remedy: &str) -> Exposure {
        Exposure {
            code: kind.code().to_owned(),
            is_critical: !matches!(kind, Kind::LocalChanges | Kind::NotExamined),
            what: what.to_owned(),
            remedy: remedy.to_owned(),
        }
    }

    /// Marks it if it is of one of these kinds.
    pub fn accept(&mut self, accepted: &[Kind]) {
        if accepted.iter().any(|kind| kind.code() == self.code) {
            self.code.insert_str(0, ACCEPTED);
            self.what.insert_str(0, "accepted: ");
            self.is_critical = false;
        }
    }

    /// Its weight in a reply, and its code without a mark.
    pub fn weight_and_code(&self) -> (&'static str, &str) {
        match self.code.strip_prefix(ACCEPTED) {
            Some(code) => ("note", code),
            None => (if self.is_critical { "bad" } else { "odd" }, &self.code),
        }
    }

    pub fn not_examined(why: &str, remedy: &str) -> Exposure {
        Exposure::new(Kind::NotExamined, &format!("not examined: {why}"), remedy)
    }

    pub fn partly_examined(why: &str, remedy: &str) -> Exposure {
        Exposure::new(Kind::NotExamined, &format!("only partly examined: {why}"), remedy)
    }
}

/// Bounds the findings of one host, and says so if any are left out.
pub fn bounded(mut found: Vec<Exposure>) -> Vec<Exposure> {
    if found.len() > AUDIT_FINDINGS {
        found.sort_by_key(|exposure| !exposure.is_critical);
        let omitted = found.split_off(AUDIT_FINDINGS - 1).len();
        let why = format!("{omitted} more findings are not listed");
        found.push(Exposure::partly_examined(&why, "fix the listed findings, and run this again"));
    }

    for Exposure { code, what, remedy, .. } in &mut found {
        for text in [code, what, remedy] {
            while text.len() > AUDIT_TEXT {
                text.pop();
            }
        }
    }
    found
}
