//! Key commands: the query to the members, and their answers in the form that clients know (rpc.md 6.13 to 6.16).
//!
//! Text that is not base64 is refused here; each member decides whether the bytes are a valid key. A reply has its body
//! even if there is an error. The body names the members that did not answer as well as those that failed (cli.md 7).

use super::session::{Outcome, Session};
use crate::cx::Cx;
use crate::cx::request::RequestKind;
use villein_core::command::{Command, KeyReport, KeyRequest};
use villein_core::crypto::decode_base64;
use villein_core::note::Level;
use villein_core::text::Secret;
use villein_rpc::request::Key;
use villein_rpc::response::KeyReport as KeyBody;
use villein_rpc::{Reply as Body, ResponseHeader, Text};

/// Message for a member that did not answer.
const SILENT: &str = "no answer in time";

impl Session {
    /// Handles `install-key`, `use-key` or `remove-key`; `what` is for the log.
    pub(super) fn change_keys(
        &mut self,
        seq: u64,
        key: &Key,
        (what, request): (&str, fn(Secret) -> KeyRequest),
        cx: &mut Cx<'_>,
    ) -> Outcome {
        cx.log(Level::Info, "agent", &format!("Initiating {what}"));
        match decode_base64(&key.key) {
            Ok(bytes) => self.ask_members(seq, RequestKind::KeyChange, request(Secret::from(bytes)), cx),
            Err(why) => self.refuse_keys(seq, RequestKind::KeyChange, &why.to_string(), cx),
        }
    }

    /// Handles `list-keys`.
    pub(super) fn list_keys(&mut self, seq: u64, cx: &mut Cx<'_>) -> Outcome {
        cx.log(Level::Info, "agent", "Initiating key listing");
        self.ask_members(seq, RequestKind::KeyList, KeyRequest::List, cx)
    }

    fn ask_members(&mut self, seq: u64, kind: RequestKind, request: KeyRequest, cx: &mut Cx<'_>) -> Outcome {
        match cx.node.key_refusal() {
            Some(why) => self.refuse_keys(seq, kind, why, cx),
            None => self.hand_over(seq, kind, Command::Keys(request), cx),
        }
    }

    fn refuse_keys(&mut self, seq: u64, kind: RequestKind, why: &str, cx: &mut Cx<'_>) -> Outcome {
        let body = body_without_answers(kind);
        self.respond(&ResponseHeader::error(seq, why), body.as_ref(), cx);
        Outcome::Answered
    }
}

/// Reply body for a key command that no member was asked about, because clients always read one. `None` for other
/// commands.
pub(super) fn body_without_answers(awaited: RequestKind) -> Option<Body> {
    let keys = match awaited {
        RequestKind::KeyList => Some([].into()),
        RequestKind::KeyChange => None,
        RequestKind::Event | RequestKind::Plain | RequestKind::Query | RequestKind::Respond => return None,
    };
    Some(Body::Keys(KeyBody { keys, ..KeyBody::default() }))
}

/// Outcome of a key command, with an error text if it did not succeed on all members, and the reply body.
pub(super) fn answer(awaited: RequestKind, report: &KeyReport) -> (Result<(), String>, Body) {
    let KeyReport { nodes, responses, failures, .. } = *report;
    let outcome = if failures > 0 {
        Err(format!("{failures}/{nodes} nodes reported failure"))
    } else if responses < nodes {
        Err(format!("{responses}/{nodes} nodes reported success"))
    } else {
        Ok(())
    };
    let silent = report.silent.iter().map(|name| (name.clone(), Text::from(SILENT)));
    let said = report.messages.iter().map(|(name, message)| (name.clone(), message.clone()));
    let counted = |(key, count): (&String, &usize)| (Text::from(key.as_str()), *count as u64);
    let body = KeyBody {
        messages: silent.chain(said).collect(),
        keys: (awaited == RequestKind::KeyList).then(|| report.keys.iter().map(counted).collect()),
        num_nodes: nodes as u64,
        num_err: failures as u64,
        num_resp: responses as u64,
    };
    (outcome, Body::Keys(body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_report_names_unresponsive_members_and_keeps_the_error() {
        let mut report = KeyReport {
            nodes: 3,
            responses: 2,
            silent: vec!["beta".into()],
            keys: [("a2V5".to_owned(), 2)].into(),
            ..KeyReport::default()
        };
        let (outcome, body) = answer(RequestKind::KeyList, &report);
        assert_eq!(outcome, Err("2/3 nodes reported success".to_owned()));
        let Body::Keys(body) = body else { panic!("this is the body of keys") };
        assert_eq!(body.messages, [(Text::from("beta"), Text::from(SILENT))].into());
        assert_eq!(body.keys, Some([(Text::from("a2V5"), 2)].into()));
        assert_eq!((body.num_nodes, body.num_resp, body.num_err), (3, 2, 0));

        report.failures = 1;
        report.messages.insert("gamma".into(), "key size must be 16, 24 or 32 bytes".into());
        let (outcome, body) = answer(RequestKind::KeyChange, &report);
        assert_eq!(outcome, Err("1/3 nodes reported failure".to_owned()));
        let Body::Keys(body) = body else { panic!("this is the body of keys") };
        assert_eq!((body.messages.len(), body.keys), (2, None));

        let report = KeyReport { nodes: 2, responses: 2, ..KeyReport::default() };
        assert_eq!(answer(RequestKind::KeyChange, &report).0, Ok(()));
    }
}
