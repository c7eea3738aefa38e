//! `villein duties -move`: chooses a standby, has its guard claim the duty, and waits until it leads.
//!
//! Invariant: a request succeeds only when the target has announced a new term, and has started the work.

use std::collections::BTreeMap;

use super::guards::Guards;
use super::start_watch::StartWatch;
use super::{Duties, Listing, Summary};
use crate::cx::Cx;
use crate::cx::fanout::{Answers, NoAnswer};
use crate::cx::ids::FanOutOwner;
use crate::cx::request::{RequestId, Response};
use villein_core::election::LeaseNumber;
use villein_core::member::{Member, Status};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::Conn;
use villein_model::leaders::{Table, Term};
use villein_model::peer::{PeerMessage, trailer};
use villein_model::text::escape;
use villein_rpc::Reply;
use villein_rpc::duties::{MoveDuty, Moved};

/// Time that a requested move may take, besides the time that the leader has to stop. The target's claim lasts as long.
const MOVE_TIMEOUT: Duration = Duration::from_mins(1);

/// The requests in progress. A connection has at most one, because its client waits for the reply.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    /// Those that wait for the voters, by the number of their fan-out.
    listing: BTreeMap<u64, (RequestId, MoveDuty, Listing)>,
    /// Those that wait for the target's agent, likewise.
    claiming: BTreeMap<u64, Handover>,
    /// Those that wait for the target to lead, each with its timeout.
    waiting: Vec<(Instant, Handover)>,
}

#[derive(Debug)]
struct Handover {
    client: RequestId,
    duty: Text,
    to: Text,
    /// The leaders before the move, and their highest [`order`].
    from: Vec<Text>,
    token: u64,
    start: StartWatch,
}

impl Duties {
    pub(super) fn begin_handover(&mut self, client: RequestId, request: MoveDuty, cx: &mut Cx<'_>) {
        let (listing, questions) = self.report().listing(cx);
        self.handovers.listing.insert(cx.fan_out(FanOutOwner::Duties, questions), (client, request, listing));
    }

    /// Takes the answers of a fan-out, if a move has started it.
    pub(super) fn continue_handover(&mut self, number: u64, answers: &Answers, cx: &mut Cx<'_>) {
        if let Some((client, request, listing)) = self.handovers.listing.remove(&number) {
            match plan(client, request, &listing.merged(answers, cx), &self.leaders.table, cx) {
                Err(why) => fail(client, &why, cx),
                Ok((mut handover, target)) if *target.name == *cx.node.name() => {
                    handover.start = StartWatch::new(self.guards.reports_start(&handover.duty));
                    let result = self.claim_duty(&target.name, &handover.duty, cx);
                    self.handovers.on_claimed(handover, result, cx);
                }
                Ok((handover, target)) => {
                    let claim = PeerMessage::Claim { node: &handover.to, duty: &handover.duty };
                    let number = cx.fan_out(FanOutOwner::Duties, [(target, claim)]);
                    self.handovers.claiming.insert(number, handover);
                }
            }
        } else if let Some(mut handover) = self.handovers.claiming.remove(&number) {
            let answer = answers.get(&handover.to).cloned().unwrap_or(Err(NoAnswer::TimedOut));
            if let Some(PeerMessage::Claimed(result)) = answer.as_deref().ok().and_then(PeerMessage::decode) {
                handover.start = StartWatch::new(answer.as_deref().is_ok_and(trailer::reports_start));
                return self.handovers.on_claimed(handover, result, cx);
            }
            let (to, why) = (&handover.to, answer.err().unwrap_or(NoAnswer::Unknown));
            let text =
                format!("{to} did not confirm the move ({why}); check the leader with 'villein duties'");
            fail(handover.client, &text, cx);
        } else {
            for (_, handover) in &mut self.handovers.waiting {
                handover.start.on_answers(number, answers, cx.clock.now);
            }
        }
    }

    /// Has this host's guard claim a duty. Returns the seconds that its leader may take to stop.
    pub(super) fn claim_duty(&self, node: &[u8], duty: &[u8], cx: &mut Cx<'_>) -> Result<u32, String> {
        if node != cx.node.name() {
            return Err("another host has its address".to_owned());
        }
        let rule = cx.settings.dynamic.duties.iter().find(|rule| *rule.name == *duty);
        let rule = rule.ok_or("the duty is not in its configuration")?;
        // An operator who has repaired the host need not wait for its next attempt.
        if let Some(why) = self.offers.own_blocker(duty)
            && !self.guards.only_awaits_retry(duty)
        {
            return Err(why.to_string());
        }
        self.guards.claim(&rule.name, cx)?;
        let stop = Duration::from_nanos(rule.grace_ns.saturating_add(rule.ends_in_ns));
        Ok(u32::try_from(stop.as_secs()).unwrap_or(u32::MAX))
    }
}

impl Handovers {
    fn on_claimed(&mut self, handover: Handover, result: Result<u32, String>, cx: &mut Cx<'_>) {
        let Handover { client, duty, to, .. } = &handover;
        match result {
            Ok(stop) => {
                self.waiting.push((cx.clock.now + MOVE_TIMEOUT + Duration::from_secs(stop.into()), handover));
            }
            Err(why) => fail(*client, &format!("{to} is not a standby for {duty}: {why}"), cx),
        }
    }

    pub(super) fn on_tick(&mut self, table: &Table, guards: &Guards, cx: &mut Cx<'_>) {
        self.waiting.retain_mut(|(until, Handover { client, duty, to, from, token, start })| {
            let is_new = |term: &&Term| term.id.duty == *duty && term.node == *to && order(term) > *token;
            match table.terms().iter().rfind(is_new) {
                Some(Term { end: Some(end), .. }) => {
                    fail(
                        *client,
                        &format!("{to} took over {duty}, but gave it up: {}", end.reason.phrase()),
                        cx,
                    );
                }
                Some(term) if start.poll(term, guards, cx) => {
                    // A leader of an earlier release has no term.
                    let from = match &from[..] {
                        [only] => Some(only),
                        _ => table.move_to(&term.id).map(|one| &one.from.node),
                    };
                    let moved = Moved { from: from.cloned().unwrap_or_default(), to: to.clone() };
                    cx.respond(*client, Response::Body(Reply::Moved(moved)));
                }
                None if cx.clock.now < *until => {
                    start.pause();
                    return true;
                }
                Some(_) if cx.clock.now < *until => return true,
                Some(_) => {
                    let why = format!("{to} took over {duty}, but has not finished starting it; see its log");
                    fail(*client, &why, cx);
                }
                None => {
                    fail(
                        *client,
                        &format!("{to} did not take over {duty} in time; see 'villein status'"),
                        cx,
                    );
                }
            }
            false
        });
    }

    /// Stops waiting for a client that has disconnected. Its claim stays in force.
    pub(super) fn forget(&mut self, conn: Conn) {
        self.waiting.retain(|(_, handover)| handover.client.conn != conn);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let questions = self.waiting.iter().filter_map(|(_, handover)| handover.start.deadline());
        self.waiting.iter().map(|(until, _)| *until).chain(questions).min()
    }
}

/// Chooses the target, or says why the duty cannot move.
fn plan(
    client: RequestId,
    MoveDuty { name, to }: MoveDuty,
    summary: &Summary,
    table: &Table,
    cx: &Cx<'_>,
) -> Result<(Handover, Member), String> {
    let voters = &summary.duties.voters;
    let needs_quorum = !summary.without_quorum.contains(&name);
    if needs_quorum
        && !cx.voters.are_absent()
        && voters.iter().filter(|voter| voter.votes).count() <= voters.len() / 2
    {
        return Err("there is no quorum; 'villein duties' lists the voters".to_owned());
    }
    let duty = summary.duties.leases.iter().find(|duty| duty.name == name);
    let duty = duty.ok_or_else(|| format!("no duty is named '{name}'; 'villein duties' lists them"))?;
    let Some(token) = duty.holders.iter().map(|holder| holder.number).max() else {
        return Err(format!("{name} has no leader: {}", duty.why));
    };
    let token = if needs_quorum { token } else { table.slot(&name, 0).last().map_or(0, order) };
    let from: Vec<Text> = duty.holders.iter().map(|holder| holder.node.clone()).collect();
    if from.contains(&to) {
        return Err(format!("{name} is already on {to}"));
    }
    if let Some(stuck) = duty.stuck.iter().find(|stuck| from == [stuck.node.clone()]) {
        return Err(format!("{name} is stuck on {}: {}", stuck.node, stuck.why));
    }
    let candidates = if to.is_empty() { &duty.waiting[..] } else { std::slice::from_ref(&to) };
    let Some(target) = candidates.iter().map(|host| target(host, cx)).min_by_key(Result::is_err) else {
        let usual = "no other host that is in service has it in its configuration";
        let why = summary.without_standby.get(&name).map_or(usual, |(_, why)| why);
        return Err(format!("{name} has no standby: {why}"));
    };
    let target = target?;
    let start = StartWatch::Unsupported;
    Ok((Handover { client, duty: name, to: target.name.clone(), from, token, start }, target))
}

/// A number that is higher for each later lease of a duty.
fn order(term: &Term) -> u64 {
    match term.token {
        LeaseNumber::Granted(token) => token,
        LeaseNumber::Elected(_) => term.id.rank,
    }
}

/// The member with this name, if its agent can take a claim.
fn target(name: &Text, cx: &Cx<'_>) -> Result<Member, String> {
    match cx.node.member(name) {
        None => Err(format!("no member is named '{name}'")),
        Some(member) if member.status != Status::Alive => {
            Err(format!("{name} cannot take over: its status is '{}'", member.status.name()))
        }
        Some(member) if !member.versions.is_agent() => Err(format!(
            "{name} runs Serf or an unsupported release: upgrade it, or drain the leader instead"
        )),
        Some(member) => Ok(member),
    }
}

fn fail(client: RequestId, why: &str, cx: &mut Cx<'_>) {
    cx.respond(client, Response::Done(Err(escape::line(why.as_bytes()).into_owned())));
}
