//! The steps of replacing a key: what each writes on this host, and what it needs of the others.
//!
//! Invariant: each step can be repeated, also after a crash between its two writes.

use crate::cx::Cx;
use crate::limits::EXPELLED_HOSTS;
use villein_config::enrollment::Enrollment;
use villein_core::crypto::{Key, Keyring};
use villein_core::limits::KEYS;
use villein_core::text::Text;
use villein_model::expulsion::{Progress, Seal};
use villein_model::problem::listed;
use villein_model::text::escape;
use villein_rpc::expel::Expel;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Changes nothing.
    List,
    /// With the stolen hosts, and whether they may be unknown.
    Seal(Vec<Text>, bool),
    Install(Box<Key>),
    Use,
    Finish,
    Cancel,
}

/// The next contents of a file.
#[derive(Debug)]
pub(super) enum Write {
    Seal(Option<Seal>),
    Keys(Keyring),
}

impl Step {
    pub(super) fn parse(request: &Expel) -> Result<Step, String> {
        Ok(match &*request.step {
            b"list" => Step::List,
            b"seal" => Step::Seal(request.names.clone(), request.is_forced),
            b"install" => {
                let key = Key::from_base64(&String::from_utf8_lossy(&request.key));
                Step::Install(key.map_err(|_| "that is not a key from 'villein keygen'")?.into())
            }
            b"use" => Step::Use,
            b"finish" => Step::Finish,
            b"cancel" => Step::Cancel,
            _ => return Err("the step must be list, seal, install, use, finish or cancel".to_owned()),
        })
    }

    /// The writes, in order; none if the step has been taken. `Err` is the message for the operator.
    pub(super) fn writes(&self, stored: Option<&Seal>, cx: &Cx<'_>) -> Result<Vec<Write>, String> {
        let own = progress(stored, cx);
        let keyring = match (&own.obstacle, cx.node.keyring()) {
            _ if *self == Step::List => return Ok(Vec::new()),
            (None, Some(keyring)) => keyring,
            _ => return Err(format!("this host {own}")),
        };
        let open = stored.filter(|seal| !seal.is_finished);
        let new_key = keyring.keys().iter().find(|key| Some(key.fingerprint()) == own.new_key);
        let others = || keyring.keys().iter().filter(|key| Some(*key) != new_key).cloned();
        match (self, open, new_key) {
            (Step::List, ..) | (Step::Cancel, None, _) => Ok(Vec::new()),
            (Step::Seal(hosts, is_forced), ..) => seal(hosts, *is_forced, open, cx),
            (Step::Install(key), Some(_), Some(new_key)) if **key == *new_key => Ok(Vec::new()),
            (Step::Finish, None, _) if own.uses_new_key() => Ok(Vec::new()),
            (_, None, _) => {
                Err("this host is not sealed: run 'villein expel seal HOST' on all hosts first".to_owned())
            }
            (Step::Install(key), ..) if keyring.keys().contains(key) => {
                Err("this key has been in use, so a thief may know it: make one with 'villein keygen'"
                    .to_owned())
            }
            (Step::Install(key), Some(seal), _) => {
                // A thief may have filled the keyring.
                let kept = keyring.keys().iter().take(KEYS - 1).cloned();
                let seal = Seal { new_key: Some(key.fingerprint()), ..seal.clone() };
                Ok(vec![Write::Seal(Some(seal)), keys(keyring.primary(), kept.chain([(**key).clone()]))])
            }
            (Step::Cancel, ..) if own.uses_new_key() => {
                Err("this host uses the new key already: go on with 'villein expel finish'".to_owned())
            }
            (Step::Cancel, ..) => Ok(vec![keys(keyring.primary(), others()), Write::Seal(None)]),
            (Step::Use | Step::Finish, _, None) => {
                Err("this host has no new key: run 'villein expel install' on all hosts first".to_owned())
            }
            (Step::Use, ..) if own.uses_new_key() => Ok(Vec::new()),
            (Step::Use, _, Some(new_key)) => Ok(vec![keys(new_key, others())]),
            (Step::Finish, ..) if !own.uses_new_key() => {
                Err("this host does not use the new key yet: run 'villein expel use' on all hosts first"
                    .to_owned())
            }
            (Step::Finish, Some(seal), Some(new_key)) => {
                Ok(vec![keys(new_key, []), Write::Seal(Some(Seal { is_finished: true, ..seal.clone() }))])
            }
        }
    }

    /// Why this step must wait for another host. For a list, it is that host's state.
    pub(super) fn objection(&self, own: &Progress, theirs: &Progress) -> Option<String> {
        let lacks = |name: &&Text| theirs.expelled.as_ref().is_some_and(|names| !names.contains(name));
        let unnamed: Vec<Text> = own.expelled.iter().flatten().filter(lacks).cloned().collect();
        let may_go_on = match self {
            Step::List => false,
            Step::Seal(..) => theirs.obstacle.is_none(),
            Step::Install(_) if !unnamed.is_empty() => {
                return Some(format!("is sealed, but not against {}", listed(&unnamed)));
            }
            Step::Install(_) => theirs.expelled.is_some(),
            Step::Use => theirs.new_key == own.new_key,
            Step::Finish
                if theirs.expelled.is_some() && own.expelled.is_none() && theirs.new_key != own.new_key =>
            {
                return Some("is sealed for a later replacement, which this host has not begun".to_owned());
            }
            Step::Finish => theirs.primary_key == own.primary_key,
            Step::Cancel => Some(theirs.primary_key) != own.new_key,
        };
        let has_other_key = matches!(self, Step::Use | Step::Finish)
            && theirs.expelled.is_some()
            && theirs.new_key.is_some_and(|key| Some(key) != own.new_key);
        (!may_go_on).then(|| {
            if has_other_key {
                "has another new key than this host: install the same on all".to_owned()
            } else {
                theirs.to_string()
            }
        })
    }

    /// The line for the log.
    pub(super) fn news(&self) -> Option<&'static str> {
        Some(match self {
            Step::List => return None,
            Step::Seal(..) => "this host is sealed",
            Step::Install(_) => "the new key is installed",
            Step::Use => "the new key is in use",
            Step::Finish => "the new key is the only one, and the seal has ended",
            Step::Cancel => "cancelled, and the seal has ended",
        })
    }
}

/// How far this host is.
pub(super) fn progress(seal: Option<&Seal>, cx: &Cx<'_>) -> Progress {
    let fingerprints: Vec<u64> =
        cx.node.keyring().into_iter().flat_map(Keyring::keys).map(Key::fingerprint).collect();
    Progress {
        obstacle: obstacle(cx).map(str::to_owned),
        expelled: seal.and_then(Seal::expelled),
        new_key: seal.and_then(|seal| seal.new_key).filter(|key| fingerprints.contains(key)),
        primary_key: fingerprints.first().copied().unwrap_or(0),
    }
}

fn obstacle(cx: &Cx<'_>) -> Option<&'static str> {
    Some(match () {
        () if cx.settings.is_embedded => {
            "it is embedded in a program, which needs a new join token afterwards"
        }
        () if cx.node.keyring().is_none() => "it has no encryption key",
        () if !cx.settings.requires_encryption() => {
            "remove gossip_verify_incoming and gossip_verify_outgoing, and restart its agent"
        }
        () if cx.settings.state_file(Enrollment::EXTENSION).is_none() => {
            "set snapshot_path, and restart its agent"
        }
        () if cx.settings.keyring_file.is_none() => "set keyring_file, and restart its agent",
        () => return None,
    })
}

/// A second seal adds its hosts to those of the first.
fn seal(hosts: &[Text], is_forced: bool, open: Option<&Seal>, cx: &Cx<'_>) -> Result<Vec<Write>, String> {
    let mut seal = open.cloned().unwrap_or_default();
    for name in hosts {
        if **name == *cx.node.name() {
            return Err("this is the host to be expelled: run the steps on all other hosts".to_owned());
        }
        if name.is_empty() || seal.hosts.iter().any(|known| **known == **name) {
            continue;
        }
        if !is_forced && cx.node.member(name).is_none() && !cx.voters.has_seat(name) {
            let name = escape::line(name);
            return Err(format!(
                "'{name}' is not a member: see 'villein members', or pass -force if it was removed"
            ));
        }
        seal.hosts.push(name.to_vec());
    }
    if seal.hosts.len() > EXPELLED_HOSTS {
        return Err(format!("at most {EXPELLED_HOSTS} hosts can be named: name the voters among them"));
    }
    seal.hosts.sort();
    Ok(if Some(&seal) == open { Vec::new() } else { vec![Write::Seal(Some(seal))] })
}

fn keys(primary: &Key, others: impl IntoIterator<Item = Key>) -> Write {
    Write::Keys(Keyring::new(primary.clone(), others).expect("no step exceeds the limit of keys"))
}
