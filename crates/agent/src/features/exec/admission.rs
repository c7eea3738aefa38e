//! Decides whether a request may run on this host (exec.md 4).
//!
//! [`authorize`] is the only such decision. It reads the current settings, so a key that a reload removes is void at once,
//! also for a nonce that was issued before. Invariant: where a signature is required, only one by a listed key admits a
//! request, and only with the host's own name and nonce in its statement.

use super::key_history::KeyHistory;
use crate::client::exec::{Nonce, Proof, Statement, hash};
use crate::cx::Cx;
use villein_config::entry::exec::{Allowed, AuthorizedKey};
use villein_model::peer::Request;
use villein_model::records;
use villein_model::text::escape;

const NO_KEYS: &str = "this host requires signed requests, but lists no key: add one to exec.authorized_keys, or set exec.require_signature to false to let all members run commands";
pub(super) const UNKNOWN_HISTORY: &str = "this host cannot read from its state directory whether it has had signing keys: repair that, or set exec.require_signature";

/// How a request has arrived, and what vouches for it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Evidence<'a> {
    pub(super) is_encrypted: bool,
    /// The nonce that this host has issued for the request, and the caller's answer.
    pub(super) proof: Option<(&'a Nonce, &'a [u8])>,
}

/// Why a request may not run.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// It needs a signature, and has none yet.
    Unsigned,
    /// The decision depends on the state file, which is being read.
    Undecided,
    /// The reason for the requester.
    Final(String),
}

/// Decides whether a request may run. `Ok` has the listed key that has signed it, if it is signed.
pub(super) fn authorize<'a>(
    request: &Request<'_>,
    evidence: Evidence<'_>,
    history: KeyHistory,
    cx: &Cx<'a>,
) -> Result<Option<&'a AuthorizedKey>, Refusal> {
    let (allowed, own) = (&cx.settings.dynamic.exec, cx.node.name());
    let refuse = |why: &str| Err(Refusal::Final(why.to_owned()));
    if !allowed.is_on() {
        return refuse(
            "remote execution is disabled on this host: to enable it, configure \"exec\": {\"allow\": [...]}",
        );
    }
    if !(evidence.is_encrypted || allowed.plain) {
        return refuse(
            "the request was not encrypted: enable gossip encryption, or set \"plain\": true in \"exec\"",
        );
    }
    if request.node != own {
        return refuse(&format!("this address now belongs to {}", escape::line(own)));
    }

    let requires_signature = requires_signature(allowed, history)?;
    let signer = match evidence.proof {
        Some((nonce, proof)) => Some(verify(request, nonce, proof, cx).map_err(Refusal::Final)?),
        None if requires_signature => return Err(Refusal::Unsigned),
        None if cx.node.expelled().is_some() => {
            return refuse(
                "this host is sealed while its key is replaced, and has no exec.authorized_keys: see 'villein expel'",
            );
        }
        None => None,
    };
    if !allowed.allows(&request.command) {
        return refuse(&format!("this host's \"exec\" allowlist does not permit {}", command_line(request)));
    }
    Ok(signer)
}

/// Whether requests must be signed. `Err` if none can be admitted now, whether it is signed or not.
pub(super) fn requires_signature(allowed: &Allowed, history: KeyHistory) -> Result<bool, Refusal> {
    if !allowed.keys.is_empty() {
        return Ok(true);
    }
    match (allowed.requires_signature, history) {
        (Some(false), _) | (None, KeyHistory::NoKeys) => Ok(false),
        (Some(true), _) | (None, KeyHistory::HadKeys) => Err(Refusal::Final(NO_KEYS.to_owned())),
        (None, KeyHistory::Unread | KeyHistory::Reading) => Err(Refusal::Undecided),
        (None, KeyHistory::Unreadable) => Err(Refusal::Final(UNKNOWN_HISTORY.to_owned())),
    }
}

/// The command of a request, as one would type it for a shell.
pub(super) fn command_line(request: &Request<'_>) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_./=:,+@%".contains(byte);
    let shown = |word: &&[u8]| {
        let text = escape::line(word);
        if !word.is_empty() && word.iter().all(is_plain) { text.into_owned() } else { format!("'{text}'") }
    };
    request.command.iter().map(shown).collect::<Vec<_>>().join(" ")
}

/// Returns the listed key that has signed this request for this host. `Err` is the reason for the requester.
fn verify<'a>(
    request: &Request<'_>,
    nonce: &Nonce,
    proof: &[u8],
    cx: &Cx<'a>,
) -> Result<&'a AuthorizedKey, String> {
    let Proof { selector, signature } = &Proof::decode(proof)
        .ok_or("the signature is malformed: sign with 'villein exec -signing-key=PATH'")?;
    let signer =
        cx.settings.dynamic.exec.keys.iter().find(|listed| listed.key == signature.key).ok_or_else(|| {
            let key = signature.key.fingerprint();
            format!(
                "the key {key} is not in this host's exec.authorized_keys: add it there, or sign with another"
            )
        })?;
    let Request { user, command, input, .. } = request;
    let statement =
        Statement { node: cx.node.name(), nonce, user, command, input_hash: &hash(input), selector };
    if !signature.verifies(&statement.message()) {
        return Err(
            "the signature does not match the request: it was altered, replayed, or meant for another host"
                .to_owned(),
        );
    }
    // Only now, so that no expression is compiled for a caller without the key.
    selector.check(records::of_member(&cx.node.local_member()), cx.services).map_err(|why| {
        format!("the signed request does not select this host: {why}; the requester's member list was outdated or forged")
    })?;
    Ok(signer)
}
