//! The voters as clients see them, and the link's refusals and notes as sentences.

use crate::cx::Cx;
use villein_core::store::kv::Usage;
use villein_core::store::{
    Link, Note, Observation, Outcome, Phase, Progress, Refusal, Role, Seat, Step, VoterList,
};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::presence::Presence;
use villein_model::problem::listed;
use villein_model::text::escape;
use villein_model::text::time::span;
use villein_model::voters::zone;
use villein_rpc::voters::{VoterInfo, Voters};

pub(super) fn names(names: &[Text]) -> String {
    let mut names = names.to_vec();
    names.sort();
    escape::line(listed(&names).as_bytes()).into_owned()
}

pub(super) fn note(note: &Note) -> String {
    match note {
        Note::ReplicaFailed(why) => format!("the store's replica has failed, and will be restarted: {why}"),
        Note::SetAside(why) => format!("the store's log was set aside, because {why}; 'villein doctor' names the file, and this host does not vote until the others take it back"),
        Note::Foreign(name) => format!("{} belongs to another store, so a duty can run twice; see 'villein status'", escape::line(name)),
        Note::Diverged(name) => format!("this host's copy of the store differs from that on {}; see 'villein status'", escape::line(name)),
        Note::Upgraded(version) => format!("the store's log now has version {}", version.0),
        Note::HandoverTimedOut => "leaving before another host has taken over this host's vote; see 'villein voters' on another host".to_owned(),
    }
}

pub(super) fn refusal(refusal: &Refusal) -> String {
    let name = |name: &Text| escape::line(name).into_owned();
    match refusal {
        Refusal::NoStore => "this cluster does not manage its voters yet. Run 'villein init' on one host".to_owned(),
        Refusal::Invited => "this host has a join token or a store_id, but has not heard from that cluster's voters. See 'villein members'. \
             If all hosts were restored or rebuilt, run 'villein voters recover'. To discard the token, run 'villein voters reset'".to_owned(),
        Refusal::Ineligible(host) => format!(
            "{} cannot vote. A voter is a 'villein agent' with snapshot_path and without \"voter\": false, is neither drained nor leaving, and runs a release that supports the version of the store's log",
            name(host)
        ),
        Refusal::Unreachable(hosts) => format!("no answer from {}. Run 'villein doctor', and check that a supported release of Villein runs there, and that gossip_verify_outgoing is not false", names(hosts)),
        Refusal::ListsDiffer(one, other) => {
            format!("{} and {} differ in lease_voters or lease_time. Make them equal on all hosts first", name(one), name(other))
        }
        Refusal::Busy(host) => format!("{} runs an init or a recovery, is still opening its log, or has the join token of an earlier store. See 'villein voters' there", name(host)),
        Refusal::Answers(host) => format!("{} still answers. Run 'villein leave' on it", name(host)),
        Refusal::HasQuorum => "the voters have a quorum, so there is nothing to recover. To replace a dead voter, run 'villein force-leave NAME'".to_owned(),
        Refusal::Unsaved(hosts) => format!("{} cannot store that, or the copies still differ. See 'villein status'", names(hosts)),
        Refusal::UnownedLog(host) => format!(
            "{} has the log of an earlier store, which was written under another name or identity. To go on with its keys, run \
             'villein voters recover'. To join a cluster that still runs, run 'villein join'. To start afresh, save its keys as docs/guides/backup.md describes, and run 'villein voters reset' there",
            name(host)
        ),
        Refusal::LostStore(host) => format!(
            "{} has the join token or the store_id of an earlier store. If all hosts were restored or rebuilt, run 'villein voters recover'. To discard the \
             token, run 'villein voters reset' there",
            name(host)
        ),
        Refusal::AcceptsPlaintext(host) => format!(
            "{} has not finished the migration to encryption. Remove gossip_verify_outgoing and then gossip_verify_incoming on all hosts \
             first, as docs/guides/encryption.md describes",
            name(host)
        ),
        Refusal::TooFew(count) => format!("only {count} of the members can vote, fewer than bootstrap_expect. A voter has snapshot_path, and no \"voter\": false"),
        Refusal::NoCopy(host) => format!(
            "{} has reported no log that this store could continue from. Check its name with 'villein members', or run 'villein voters recover' without -from",
            name(host)
        ),
        Refusal::Count => "name 1, 3, 5 or 7 different hosts".to_owned(),
    }
}

pub(super) fn timeout(link: &Link) -> String {
    let why = link.replica_failure().map_or("the voters have not answered in time".to_owned(), |why| {
        format!("this host's replica has failed ({why})")
    });
    format!("{why}, so the outcome is unknown. See 'villein voters' and 'villein status'")
}

/// The voters after the question to their leader has had this outcome.
pub(super) fn voters(list: Option<&VoterList>, outcome: &Outcome, cx: &Cx<'_>) -> Voters {
    let Some(list) = list else {
        let voters = cx.voters.names().iter().map(|name| of_member(name, cx)).collect();
        return Voters { voters, tolerates: tolerance(cx.voters.spare(cx.node)), ..Voters::default() };
    };
    let seats = list.seats.iter().filter(|seat| seat.role != Role::Survivor);
    let mut voters: Vec<VoterInfo> = seats.map(|seat| of_seat(seat, list, outcome, cx)).collect();
    voters.sort_by(|one, other| one.node.cmp(&other.node));
    let progress = if let Outcome::Answered(progress) = outcome { Some(progress) } else { None };
    let observation = progress.and_then(|progress| progress.details.observation.as_deref());
    let works = |seat: &Seat| why_down(seat, outcome, cx).is_none();
    let spare = match (progress, observation) {
        _ if !list.is_in_force() => cx.voters.spare(cx.node),
        (None, _) => None,
        (_, Some(observation)) if !observation.commits() => None,
        _ => list.least_spare(works),
    };
    let step = progress.and_then(|progress| progress.step.as_ref());
    Voters {
        store: format!("{:016x}", list.version.log.store).into(),
        leader: progress.and(list.seat(list.leader)).map_or_default(|seat| seat.name.clone()),
        voters,
        pinned: if list.is_in_force() { list.pins.clone() } else { Vec::new() },
        tolerates: tolerance(spare),
        change: step.map_or_default(change).into(),
        seconds: if let Some(Step::Expiring(time)) = step { time.as_secs() + 1 } else { 0 },
        log_version: progress.map_or(0, |progress| progress.details.log_version.0.into()),
        ..observation.map_or_default(observed)
    }
}

fn observed(observation: &Observation) -> Voters {
    let Usage { keys, bytes, sessions } = observation.usage;
    Voters {
        is_observed: true,
        last_commit: observation.committed.as_secs(),
        stalled: if observation.commits() { 0 } else { observation.waiting.as_secs() },
        keys: keys as u64,
        bytes: bytes as u64,
        sessions: sessions as u64,
        ..Voters::default()
    }
}

fn of_seat(seat: &Seat, list: &VoterList, outcome: &Outcome, cx: &Cx<'_>) -> VoterInfo {
    let role = match (seat.votes, seat.is_outgoing) {
        (true, false) if list.phase == Phase::Joint => "joining",
        (true, _) => "voter",
        (false, true) => "leaving",
        (false, false) => "learner",
    };
    let progress = if let Outcome::Answered(progress) = outcome { Some(progress) } else { None };
    VoterInfo {
        id: format!("{:016x}", seat.id).into(),
        address: seat.addr.to_string().into(),
        role: role.into(),
        why: why_down(seat, outcome, cx).unwrap_or_default().into(),
        lag: progress.map_or(0, |progress| lag(seat, progress).as_secs()),
        silence: progress.and_then(|progress| silence(seat, progress)).unwrap_or_default().as_secs(),
        ..of_member(&seat.name, cx)
    }
}

/// Only the leader sees which replicas work. Without its answer, their agents can still tell which ones run.
fn why_down(seat: &Seat, outcome: &Outcome, cx: &Cx<'_>) -> Option<String> {
    match outcome {
        Outcome::Answered(progress) => match (silence(seat, progress), lag(seat, progress)) {
            (Some(_), _) if seat.is_evicted => Some("awaits a successor".to_owned()),
            (Some(time), _) => Some(format!("no answer for {}", span(time))),
            (None, lag) => {
                (lag >= Observation::PATIENCE).then(|| format!("has lacked an entry for {}", span(lag)))
            }
        },
        Outcome::Leaderless(agents) if agents.contains_key(&seat.name) => {
            (agents[&seat.name] != Some(seat.id)).then(|| "its replica is not running".to_owned())
        }
        // Otherwise a host that is locked out would take the voters for lost.
        _ if cx.node.strangers().any(|ip| ip == seat.addr.ip().to_canonical()) => {
            Some("it has no encryption key in common with this host; run 'villein doctor' first".to_owned())
        }
        _ if Presence::of(&seat.name, cx.node).is_alive() => Some("its agent does not answer".to_owned()),
        _ => Some(of_member(&seat.name, cx).why.to_string()),
    }
}

fn silence(seat: &Seat, progress: &Progress) -> Option<Duration> {
    progress.silent.iter().find(|(id, _)| *id == seat.id).map(|(_, time)| *time)
}

fn lag(seat: &Seat, progress: &Progress) -> Duration {
    let replica = progress.details.observation.as_ref().and_then(|observation| observation.replica(seat.id));
    replica.map_or(Duration::ZERO, |replica| replica.lag)
}

fn tolerance(spare: Option<usize>) -> i64 {
    spare.map_or(-1, |spare| spare as i64)
}

fn of_member(name: &Text, cx: &Cx<'_>) -> VoterInfo {
    let member = cx.node.member(name);
    let why = member.as_ref().map_or("not a member", |member| {
        if Presence::of(name, cx.node).is_alive() { "" } else { member.status.name() }
    });
    VoterInfo {
        node: name.clone(),
        id: Text::default(),
        address: member.as_ref().map_or_default(|member| member.socket_addr().to_string()).into(),
        zone: member.as_ref().map_or_default(zone),
        role: "voter".into(),
        why: why.into(),
        lag: 0,
        silence: 0,
    }
}

fn change(step: &Step) -> String {
    match step {
        Step::Preparing(hosts) if hosts.is_empty() => "choosing the voters".to_owned(),
        Step::Preparing(hosts) => format!("waiting for {} to become ready", names(hosts)),
        Step::Confirming(hosts) => format!("waiting for {} to confirm the new list", names(hosts)),
        Step::Expiring(_) => "waiting for earlier grants to expire".to_owned(),
    }
}
