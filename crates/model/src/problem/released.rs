//! Problems as reports carry them, and as release 0.6 has stored their alerts: sentences without a code.
//!
//! This is the only code that reads a sentence. [`TEXTS`] translates stored alerts into codes, and has the words that are part of
//! alert IDs and of reports.
//!
//! Invariant: the texts here are frozen, however the sentences of this release change.

use super::{Age, Code, Foreign, Problem, Severity};
use serde::{Deserialize, Serialize};

/// A problem in a report. A new field belongs in [`Coding`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleasedProblem {
    pub severity: Severity,
    pub kind: String,
    pub subject: String,
    pub what: String,
    pub why: String,
    pub remedy: String,
    pub age: Age,
}

/// What a report's trailer adds to a [`ReleasedProblem`]. A new field needs a further part of the trailer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coding {
    pub code: String,
    pub name: String,
    pub is_accepted: bool,
    /// The sender's own words, where they differ from the frozen ones.
    pub what: Option<String>,
    pub remedy: Option<String>,
}

/// How a problem differs from the others of its kind.
#[derive(Clone, Copy, Debug)]
enum Sign {
    /// It is none of the earlier rows.
    Rest,
    /// Its subject begins with this text.
    Subject(&'static str),
    /// Its sentence or evidence contains this text.
    Words(&'static str),
    /// This is its whole sentence in a report, and a part of the ID of its alert.
    Sentence(&'static str),
    /// The same for a sentence with numbers, which are left out.
    Counted(&'static str),
    /// This is its remedy in a report.
    Remedy(&'static str),
}

use Sign::{Counted, Remedy, Rest, Sentence, Subject, Words};

/// The first row that fits the kind and the sign of a problem has its code.
#[rustfmt::skip]
const TEXTS: &[(Code, Sign)] = &[
    (Code::HostFailed, Sentence("failed")),
    (Code::HostFlapping, Counted("flapping: failed and recovered  times within  min, most recently")),
    (Code::HostFlapping, Rest),
    (Code::HostNotAsked, Words("not asked")),
    (Code::HostUnresponsive, Rest),
    (Code::HostAlone, Words("reaches no other member")),
    (Code::HostInMinority, Words("most members are marked as failed")),
    (Code::HostAddressLost, Words("no longer has its advertised address")),
    (Code::HostTcpBlocked, Words("cannot check the")),
    (Code::HostIsolated, Rest),
    (Code::ClockSkew, Rest),
    (Code::AgentOverloaded, Subject("the agent")),
    (Code::AgentStalled, Counted("agent stalled for  s, most recently")),
    (Code::AgentStalled, Rest),
    (Code::PortUnavailable, Rest),
    (Code::DiskHung, Words("has been waiting for the disk")),
    (Code::StateWriteFailed, Subject("the ")),
    (Code::StateNotSaved, Rest),
    (Code::HandlerSlow, Words("has been running")),
    (Code::HandlerFailed, Rest),

    (Code::HostLoopbackOnly, Words("this host has no private address")),
    (Code::ReloadFailed, Subject("reload")),
    (Code::ConfigInvalid, Words("so the agent would fail to restart")),
    (Code::ConfigNeedsRestart, Subject("configuration")),
    (Code::ServicesNotAdvertised, Subject("services")),
    (Code::ContainerUnpublished, Words("is not announced, because")),
    (Code::InstanceRejected, Words("is not announced")),
    (Code::ContainerPublic, Words("is open to the internet")),
    (Code::ContainerLabel, Subject("container ")),
    (Code::ConsulReaderMissing, Words("has lost a reader")),
    (Code::ConsulRequestRefused, Subject("the Consul API")),
    (Code::DockerUnreachable, Words("not answering")),
    (Code::CatalogFull, Words("the catalog is full")),
    (Code::RegistrationsDropped, Words("has dropped the registrations")),
    (Code::VoterStateless, Words("this voter has no persistent state")),

    (Code::KeyMismatch, Words("no encryption key in common")),
    (Code::KeyLockedOut, Words("locked out a sender")),
    (Code::KeyOutdated, Sentence("the configured encrypt_key is not the cluster's primary key, so a new host could not join with it")),
    (Code::KeyCompromised, Words("the compromised key still works")),
    (Code::KeyExposed, Words("any local user on")),
    (Code::EncryptionUnfinished, Words("unencrypted gossip")),

    (Code::ServiceVanished, Words("the last one disappeared")),
    (Code::ServiceMissing, Words("a generated file on")),
    (Code::ServiceDown, Rest),
    (Code::ContainerCrashLoop, Subject("container ")),
    (Code::InstanceWrongAddress, Words("but clients are sent to")),
    (Code::InstanceFlapping, Words("flapping: ")),
    (Code::InstanceFailing, Rest),
    (Code::CheckFlapping, Words("flapping: ")),
    (Code::CheckFailing, Rest),
    (Code::RouteConflict, Words("differs between instances")),
    (Code::RouteMiddlewareMissing, Rest),

    (Code::FileKeysUnreadable, Remedy("see 'villein voters'")),
    (Code::FileTooFewMembers, Remedy("bring back the members that 'villein members' or 'villein services' shows as out, or lower 'at_least'")),
    (Code::FileFailing, Words("failing to update")),
    (Code::FileUnwritable, Words("not writable")),
    (Code::FileKeepsInstances, Words("keeping the last known instances")),
    (Code::FileRejoining, Words("is rejoining its cluster")),
    (Code::FileSlow, Words("has been waiting for")),
    (Code::FileInvalidValue, Words("skips ")),
    (Code::FileTooFewMembers, Words("not updated")),
    (Code::FileContents, Rest),

    (Code::DutyNoLeader, Rest),
    (Code::DutyNoStandby, Rest),
    (Code::DutyFlapping, Rest),
    (Code::DutyLeaderUnhealthy, Words("runs on an unhealthy leader")),
    (Code::DutyLocked, Words("is blocked by a lock")),
    (Code::DutyCannotRun, Rest),
    (Code::DutyUnsupervised, Words("unsupervised on this host")),
    (Code::DutyStuck, Rest),
    (Code::DutySeveralLeaders, Words("running on several hosts")),
    (Code::DutyMixedQuorum, Words("needs a quorum here")),
    (Code::DutyAddressConflict, Rest),

    (Code::QuorumBlocked, Words("blocked by another voter list")),
    (Code::QuorumLost, Rest),
    (Code::ReplicaUnresponsive, Words("its replica has not answered")),
    (Code::VoterUnavailable, Rest),
    (Code::StoreStopped, Rest),
    (Code::VoterChangeUnfinished, Remedy("see 'villein voters' for the host that it waits for, and check that host's disk and network; 'villein voters auto' lets the cluster choose others")),
    (Code::StoreLogKept, Words("that was set aside")),
    (Code::ReplicaLagging, Words("lags by more than")),
    (Code::StoreFull, Rest),

    (Code::DutySingleVoter, Subject("duty ")),
    (Code::VoterListConflict, Subject("lease_voters")),
    (Code::StoreNoLeader, Subject("the store")),
    (Code::StoreDiverged, Subject("the copies of the store")),
    (Code::StoreUnreachable, Sentence("unable to use the store")),
    (Code::StoreUnreachable, Remedy("on that host, run 'villein voters', and test the network with 'villein doctor'")),
    (Code::StoreAwaited, Sentence("no store yet")),
    (Code::StoreAwaited, Remedy("wait, or provide what the problem names; 'villein members' shows the hosts so far, and docs/guides/provisioning.md has the conditions")),
    (Code::ReplicaFailed, Sentence("the store's replica has failed")),
    (Code::ReplicaFailed, Remedy("the agent restarts it, and this warning ends once it has run for 30 s; if it keeps failing, check the disk with 'df -h' and 'vmstat 1'; if its log needs a later release, install that")),
    (Code::DutyNoVoters, Sentence("duties cannot run without voters, which 'villein init' sets up")),
    (Code::QuorumRecovering, Sentence("no duty runs until the recovery of the quorum is complete")),
    (Code::VoterListUnreadable, Sentence("cannot read the voter list")),
    (Code::VoterListObsolete, Sentence("lease_voters is obsolete after 'villein init', and a wiped host would fall back to it")),
    (Code::VotersUnheard, Sentence("has joined a cluster with a store, but has not heard from its voters")),
    (Code::LeaseTimeMismatch, Sentence("lease_time differs from the one that 'villein init' has fixed")),
    (Code::ReleaseTooOld, Sentence("gets no lease, because its release is older than the cluster's managed voters")),
    (Code::StoreLogUnowned, Sentence("has a log of the store from another name or identity, and reaches no quorum of its voters; if none is left, run 'villein voters recover'")),
    (Code::StoreDuplicate, Words("so a duty can run twice")),
    (Code::StoreIdMismatch, Words("store_id names store")),
];

/// The remedies by which a report marks the problems of a duty that needs no quorum.
const ELECTED: [&str; 2] = [
    "see 'villein duties', and 'journalctl -u villein' on the duty's hosts; they need no voters, and retry automatically",
    "on a standby, run the duty's check by hand and read 'journalctl -u villein'; if it does not hear the leader, 'villein doctor' there tests the network",
];

fn signs(code: Code) -> impl Iterator<Item = Sign> {
    TEXTS.iter().filter(move |(other, _)| *other == code).map(|(_, sign)| *sign)
}

fn without_digits(text: &str) -> String {
    text.chars().filter(|character| !character.is_ascii_digit()).collect()
}

/// The words in the alert ID of a problem whose ID has always been unambiguous.
pub(super) fn fixed_words(code: Code) -> Option<&'static str> {
    signs(code).find_map(|sign| match sign {
        Sentence(words) | Counted(words) => Some(words),
        _ => None,
    })
}

impl ReleasedProblem {
    /// Restores a problem. Without a `coding`, it is from an earlier release, and its texts decide.
    pub fn decode(self, coding: Option<Coding>) -> Problem {
        let coding = coding.unwrap_or_else(|| self.translate());
        let known = Code::parse(&coding.code).filter(|code| *code != Code::Other);

        // A code of a later release is passed on, and the problem is shown as its sender has labelled it.
        let (name, foreign) = match known {
            Some(_) => (coding.name, None),
            None => (self.subject, Some(Box::new(Foreign { code: coding.code, kind: self.kind }))),
        };

        Problem {
            code: known.unwrap_or(Code::Other),
            foreign,
            name,
            severity: self.severity,
            is_accepted: coding.is_accepted,
            is_of_elected_duty: ELECTED.contains(&&*self.remedy),
            site_duty: None,
            what: coding.what.unwrap_or(self.what),
            why: self.why,
            remedy: coding.remedy.unwrap_or(self.remedy),
            age: self.age,
            dependencies: Vec::new(),
            backends: Vec::new(),
        }
    }

    fn translate(&self) -> Coding {
        let text = without_digits(&format!("{}: {}", self.what, self.why));
        let has_sign = |sign: Sign| match sign {
            Rest => true,
            Subject(beginning) => self.subject.starts_with(beginning),
            Words(words) | Sentence(words) | Counted(words) => text.contains(words),
            Remedy(remedy) => self.remedy == remedy,
        };

        // A row fits only if it gives the same label back.
        let rows = TEXTS.iter().filter(|(code, sign)| code.row().kind == self.kind && has_sign(*sign));
        let found = rows.map(|(code, _)| code.row()).find_map(|row| {
            let name = row.subject.prefix().map_or(Some(""), |prefix| self.subject.strip_prefix(prefix))?;
            let is_complete = row.subject.prefix().is_none() || !name.is_empty();
            (is_complete && row.subject.label(name) == self.subject).then_some((row.code, name))
        });

        let (code, name) = found.unwrap_or((Code::Other.row().code, ""));
        Coding { code: code.to_owned(), name: name.to_owned(), ..Coding::default() }
    }
}

impl Problem {
    /// The two parts in which a report carries the problem.
    pub fn encode(&self) -> (ReleasedProblem, Coding) {
        let mut released = ReleasedProblem {
            severity: self.severity,
            kind: self.kind().to_owned(),
            subject: self.subject(),
            what: self.what.clone(),
            why: self.why.clone(),
            remedy: self.remedy.clone(),
            age: self.age,
        };
        for sign in signs(self.code) {
            match sign {
                Sentence(sentence) => sentence.clone_into(&mut released.what),
                Remedy(remedy) => remedy.clone_into(&mut released.remedy),
                Rest | Subject(_) | Words(_) | Counted(_) => {}
            }
        }

        let coding = Coding {
            code: self.code_text().to_owned(),
            name: self.name.clone(),
            is_accepted: self.is_accepted,
            what: (released.what != self.what).then(|| self.what.clone()),
            remedy: (released.remedy != self.remedy).then(|| self.remedy.clone()),
        };
        (released, coding)
    }
}
