//! Key operations of the operator: every member is asked, and the answers are added up (gossip.md 13.11).
//!
//! A change waits for the one before it, so that no two members apply two changes in different orders. Lists run at any
//! time. [`keys`](super::keys) has what a member does with its own keys. The invariant: each member that was asked is
//! counted once, with its answer or as silent.

use super::key_handover::Newcomers;
use super::outgoing_queries::Client;
use super::{Due, Serf, key_refusal};
use crate::command::{CommandError, CommandId, KeyReport, KeyRequest, QueryParams, Reply};
use crate::cx::Cx;
use crate::limits;
use crate::swim::Swim;
use crate::text::Text;
use crate::wire::serf::{decode_key_response, encode_key_request};
use std::collections::{BTreeSet, VecDeque};
/// Text for a member that gives no reason.
const NO_REASON: &str = "failed without an error message";

/// Key operations that run, and those that wait.
#[derive(Clone, Debug, Default)]
pub(super) struct Rotation {
    running: usize,
    is_changing: bool,
    /// This node's key is being handed on.
    pub(super) is_handing: bool,
    pub(super) waiting: VecDeque<(Party, KeyRequest)>,
}

/// The party for which a key operation runs.
#[derive(Clone, Debug)]
pub(super) enum Party {
    /// The operator, who gets the report.
    Operator(CommandId),
    /// Members that were away while the key was changed.
    Newcomers(Newcomers),
    /// Nobody waits for the end. The operation is left out if this node uses another key by then.
    Nobody,
}

/// The answers to one key operation.
#[derive(Clone, Debug)]
pub(super) struct Tally {
    party: Party,
    is_change: bool,
    report: KeyReport,
}

impl Tally {
    pub(super) fn new(party: Party, is_change: bool) -> Tally {
        Tally { party, is_change, report: KeyReport::default() }
    }

    /// Sends the encoded query to nodes that cannot read the gossip of the members.
    pub(super) fn send_to_newcomers(&self, query: &[u8], cx: &mut Cx<'_>) {
        if let Party::Newcomers(newcomers) = &self.party {
            newcomers.send_query(query, cx);
        }
    }

    /// Adds the answer of a member that was asked.
    pub(super) fn count(&mut self, from: Text, payload: &[u8]) {
        let report = &mut self.report;
        report.responses += 1;
        let answer = match decode_key_response(payload) {
            Ok(answer) => answer,
            Err(error) => {
                report.failures += 1;
                report.messages.insert(from, format!("malformed response: {error}").into());
                return;
            }
        };
        if !answer.result {
            report.failures += 1;
            let why = if answer.message.is_empty() { NO_REASON.as_bytes() } else { answer.message };
            report.messages.insert(from, why.into());
            return;
        }
        let mut message = Text::from(answer.message);
        let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
        // Old members may fill up a list with empty keys, and no keyring has a key twice.
        let keys = answer.keys.unwrap_or_default();
        let keys: BTreeSet<String> = keys.into_iter().filter(|key| !key.is_empty()).map(text).collect();
        for key in keys {
            if report.keys.len() < limits::REPORTED_KEYS || report.keys.contains_key(&key) {
                *report.keys.entry(key).or_default() += 1;
            } else {
                message = "too many distinct keys to report".into();
            }
        }
        // Each member has one primary key, so there are no more of them than members.
        if !answer.primary_key.is_empty() {
            *report.primary_keys.entry(text(answer.primary_key)).or_default() += 1;
        }
        if !message.is_empty() {
            report.messages.insert(from, message);
        }
    }

    /// The final report. `silent` are the members that were asked and did not answer.
    fn report(mut self, silent: BTreeSet<Text>) -> KeyReport {
        self.report.nodes = self.report.responses + silent.len();
        self.report.silent = silent.into_iter().collect();
        self.report
    }
}

impl Serf {
    /// Asks every live member to list or to change its keys: now, or when the earlier changes are done.
    pub(super) fn rotate(
        &mut self,
        party: Party,
        request: KeyRequest,
        swim: &mut Swim,
        cx: &mut Cx<'_>,
    ) -> Result<(), CommandError> {
        if self.rotation.running + self.rotation.waiting.len() >= limits::KEY_OPERATIONS {
            return Err(CommandError::Busy);
        }
        let is_change = request != KeyRequest::List;
        if self.rotation.is_changing && is_change {
            self.rotation.waiting.push_back((party, request));
            return Ok(());
        }
        self.begin(party, &request, swim, cx)?;
        self.rotation.is_changing |= is_change;
        Ok(())
    }

    /// Asks every live member.
    pub(super) fn begin(
        &mut self,
        party: Party,
        request: &KeyRequest,
        swim: &mut Swim,
        cx: &mut Cx<'_>,
    ) -> Result<(), CommandError> {
        let (name, key) = match request {
            KeyRequest::List => ("_serf_list-keys", &[][..]),
            KeyRequest::Install(key) => ("_serf_install-key", key.reveal()),
            KeyRequest::Use(key) => ("_serf_use-key", key.reveal()),
            KeyRequest::Remove(key) => ("_serf_remove-key", key.reveal()),
        };
        if key_refusal(cx.expelled.is_some(), cx.codec).is_some() {
            return Err(CommandError::NotSupported);
        }
        self.check_listable(request, cx)?;
        // Never empty, not even for a list: that would crash Serf's agents (gossip.md 20.1).
        let mut payload = Vec::new();
        encode_key_request(key, &mut payload);
        let params =
            QueryParams { name: name.into(), payload: Some(payload.into()), ..QueryParams::default() };
        // Other changes do not wait for newcomers: the key is there already, so the order makes no difference.
        let is_change = !matches!((&party, request), (Party::Newcomers(_), _) | (_, KeyRequest::List));
        self.ask(Client::Keys(Tally::new(party, is_change)), &params, swim, cx)?;
        self.rotation.running += 1;
        Ok(())
    }

    /// Refuses to ask for a list of keys that could crash members, and to install a key that would make the list so
    /// long. One list query would otherwise end all members of an old release. Other members are assumed to have the
    /// same keys as this node.
    fn check_listable(&self, request: &KeyRequest, cx: &Cx<'_>) -> Result<(), CommandError> {
        let Some(keyring) = cx.codec.keyring() else { return Ok(()) };
        match request {
            KeyRequest::List => self.list_room().check_list(keyring.keys()),
            KeyRequest::Install(key) => self.list_room().check_install(keyring, key.reveal()),
            KeyRequest::Use(_) | KeyRequest::Remove(_) => Ok(()),
        }
    }

    /// Ends an operation, because all members have answered or their time is over.
    pub(super) fn on_rotated(&mut self, tally: Tally, silent: BTreeSet<Text>, cx: &mut Cx<'_>) {
        self.rotation.running -= 1;
        if tally.is_change {
            self.rotation.is_changing = false;
            if !self.rotation.waiting.is_empty() {
                self.timers.set(Due::Rotation, cx.now);
            }
        }
        match tally.party {
            Party::Operator(command) => {
                cx.out.reply(command, Reply::Keys(Box::new(tally.report(silent))));
            }
            Party::Newcomers(_) => self.on_handed_on(cx),
            Party::Nobody => {}
        }
    }

    /// Begins the change that has waited longest.
    pub(super) fn rotate_on(&mut self, swim: &mut Swim, cx: &mut Cx<'_>) {
        while !self.rotation.is_changing
            && let Some((party, request)) = self.rotation.waiting.pop_front()
        {
            let command = match party {
                Party::Operator(command) => Some(command),
                Party::Newcomers(_) => None,
                Party::Nobody if is_outdated(&request, cx) => continue,
                Party::Nobody => None,
            };
            if let Err(error) = self.rotate(party, request, swim, cx)
                && let Some(command) = command
            {
                cx.out.reply(command, Reply::Failed(error));
            }
        }
    }
}

/// Whether this node uses another key than the one that all are to use.
fn is_outdated(request: &KeyRequest, cx: &Cx<'_>) -> bool {
    let primary = cx.codec.keyring().map(|keyring| keyring.primary().as_bytes());
    !matches!(request, KeyRequest::Use(key) if Some(key.reveal()) == primary)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::message::KeyResponse;
    use crate::wire::serf::encode_key_response;
    use std::collections::BTreeMap;

    fn answer(response: &KeyResponse<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode_key_response(response, &mut bytes);
        bytes
    }

    fn listed<'a>(keys: &[&'a [u8]], primary_key: &'a [u8]) -> KeyResponse<'a> {
        KeyResponse { result: true, keys: Some(keys.to_vec()), primary_key, ..KeyResponse::default() }
    }

    fn tally(answers: &[(&str, Vec<u8>)], silent: &[&str]) -> KeyReport {
        let mut tally = Tally::new(Party::Nobody, true);
        for (from, payload) in answers {
            tally.count((*from).into(), payload);
        }
        tally.report(silent.iter().map(|&name| name.into()).collect())
    }

    #[test]
    fn key_lists_are_aggregated() {
        let cut = KeyResponse { message: b"truncated", ..listed(&[b"new"], b"new") };
        let report = tally(
            &[
                ("a", answer(&listed(&[b"old", b"new"], b"old"))),
                ("b", answer(&listed(&[b"new", b"old", b"new", b""], b"new"))),
                ("c", answer(&cut)),
            ],
            &[],
        );
        assert_eq!((report.nodes, report.responses, report.failures), (3, 3, 0));
        assert_eq!(report.keys, BTreeMap::from([("new".to_owned(), 3), ("old".to_owned(), 2)]));
        assert_eq!(report.primary_keys, BTreeMap::from([("new".to_owned(), 2), ("old".to_owned(), 1)]));
        assert_eq!(report.messages, BTreeMap::from([("c".into(), "truncated".into())]));
    }

    #[test]
    fn failures_and_missing_responses_are_counted_separately() {
        let refused = KeyResponse { message: b"no room", ..KeyResponse::default() };
        let report = tally(
            &[
                ("a", answer(&KeyResponse { result: true, ..KeyResponse::default() })),
                ("b", answer(&refused)),
                ("c", answer(&KeyResponse::default())),
                ("d", b"\x05\x80".to_vec()),
                ("e", Vec::new()),
            ],
            &["x", "y"],
        );
        assert_eq!((report.nodes, report.responses, report.failures), (7, 5, 4));
        assert_eq!(report.silent, ["x", "y"]);
        let said: Vec<String> =
            report.messages.iter().map(|(name, message)| format!("{name}: {message}")).collect();
        assert_eq!(said[..2], ["b: no room", "c: failed without an error message"]);
        assert!(
            said[2].starts_with("d: malformed response: ") && said[3].starts_with("e: malformed response: ")
        );
        assert_eq!(said.len(), 4);
    }

    #[test]
    fn a_report_is_bounded() {
        let texts: Vec<String> = (0..=limits::REPORTED_KEYS).map(|number| format!("{number:04}")).collect();
        let keys: Vec<&[u8]> = texts.iter().map(String::as_bytes).collect();
        let report =
            tally(&[("a", answer(&listed(&keys, b""))), ("b", answer(&listed(&keys[..1], b"")))], &[]);
        assert_eq!(report.keys.len(), limits::REPORTED_KEYS);
        assert_eq!(report.keys["0000"], 2);
        assert_eq!(
            report.messages,
            BTreeMap::from([("a".into(), "too many distinct keys to report".into())])
        );
    }
}
