//! Logs who has changed which keys. Invariant: no line has a value, a token or the ID of a session.

use crate::cx::Cx;
use crate::cx::log::KEY_CHANGES;
use villein_core::note::Level;
use villein_core::store::kv::{Change, Error, Outcome, Request, Verb};
use villein_core::text::Text;
use villein_model::account::Account;
use villein_model::limits::PROBLEM_NAMES;
use villein_model::text::escape;

/// What is logged once a transaction has its outcome.
#[derive(Debug)]
pub(super) struct Record {
    author: String,
    changes: Vec<(Verb, Text)>,
}

impl Record {
    pub(super) fn of(request: &Request, author: String) -> Option<Record> {
        let Request::Write(Change::Transaction(ops)) = request else { return None };
        let changes = ops.iter().filter(|op| op.verb.writes()).map(|op| (op.verb, op.key.clone()));
        Some(Record { author, changes: changes.collect() })
    }

    pub(super) fn log(&self, account: Account, outcome: &Outcome, cx: &mut Cx<'_>) {
        let doubt = match outcome {
            Ok(_) => "",
            Err(Error::Unknown) => " (outcome unknown)",
            Err(_) => return,
        };
        // A busy token does not hide what an operator does.
        let kind = if account.is_token() { "key changes by tokens" } else { "key changes by operators" };
        if !cx.log.admits(kind, (Level::Info, KEY_CHANGES), cx.clock.now) {
            return;
        }
        // The log cuts long lines, so a large transaction takes several.
        for changes in self.changes.chunks(PROBLEM_NAMES) {
            let changes: Vec<String> = changes.iter().map(|(verb, key)| describe(*verb, key)).collect();
            cx.log(Level::Info, KEY_CHANGES, &format!("{}: {}{doubt}", self.author, changes.join(", ")));
        }
    }
}

fn describe(verb: Verb, key: &[u8]) -> String {
    let verb = match verb {
        Verb::Lock(_) => "locked",
        Verb::Unlock(_) => "unlocked",
        Verb::Delete | Verb::DeleteCas(_) => "deleted",
        Verb::DeleteTree => "deleted the prefix",
        _ => "set",
    };
    format!("{verb} '{}'", escape::line(key))
}
