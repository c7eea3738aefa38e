//! The way of agents' questions and operators' requests to the leader, and of its answers back: directly, or through a follower.

use super::election::ELECTION;
use super::{Action, Replica};
use crate::wire::{Numbered, Packet, Relayed};
use raft::StateRole;
use villein_core::store::kv::{Answers, Asks, ReplicaDetails};
use villein_core::store::{LogVersion, Progress, Refusal, ReplicaId, Request, ToAgent};
use villein_core::text::Text;
use villein_core::time::Instant;

impl Replica {
    pub(super) fn on_asks(&mut self, now: Instant, host: Text, asks: Asks, out: &mut Vec<Action>) {
        let raft = &self.node.raft;
        self.relay.follow(raft.term, raft.leader_id, now);
        if raft.state == StateRole::Leader {
            // Its long questions or their answers may be getting lost.
            if self.relay.on_direct(&asks, now)
                && let Some(fitness) = &mut self.fitness
            {
                fitness.doubt_tcp(raft, now);
            }
            // The answer takes the way of this message, which the agent then knows to work in both directions.
            if asks.asks.is_empty() {
                let answers = Answers {
                    run: asks.run,
                    leads: self.service.leads(),
                    applied: self.log().applied(),
                    answers: Vec::new(),
                    details: self.details(now),
                };
                return out.push(Action::ToAgent(ToAgent::Answers { to: host, answers }));
            }
        } else if raft.leader_id != raft::INVALID_ID {
            let is_relayed = self.relay.via(asks.run).is_some();
            if is_relayed || asks.asks.is_empty() {
                let relayed = self.relayed(raft.leader_id, host.clone(), asks.clone());
                self.send_packet(raft.leader_id, &Packet::Forward(relayed), false, out);
            }
            // This replica's own answer would tell the agent that it does not lead.
            if is_relayed {
                return;
            }
        }
        self.service.on_asks(&host, asks, &mut self.node, now);
    }

    pub(super) fn on_forwarded(&mut self, now: Instant, relayed: Relayed<Asks>) {
        let raft = &self.node.raft;
        self.relay.follow(raft.term, raft.leader_id, now);
        let is_for_this_leader =
            raft.state == StateRole::Leader && relayed.to == raft.id && relayed.term == raft.term;
        if is_for_this_leader && self.relay.on_forwarded(relayed.from, &relayed.body, now) {
            self.service.on_asks(&relayed.host, relayed.body, &mut self.node, now);
        }
    }

    pub(super) fn on_returned(&mut self, now: Instant, relayed: Relayed<Answers>, out: &mut Vec<Action>) {
        let raft = &self.node.raft;
        self.relay.follow(raft.term, raft.leader_id, now);
        // The agent would go on sending its questions here, and this replica could not forward them.
        if relayed.from == raft.leader_id && relayed.term == raft.term {
            self.relay.on_returned(relayed.body.run, raft.id, now);
            out.push(Action::ToAgent(ToAgent::Answers { to: relayed.host, answers: relayed.body }));
        }
    }

    pub(super) fn send_answers(&mut self, now: Instant, out: &mut Vec<Action>) {
        let raft = &self.node.raft;
        self.relay.follow(raft.term, raft.leader_id, now);
        for (host, answers) in self.service.take_answers(self.log().applied(), self.details(now)) {
            let follower = self.relay.via(answers.run).filter(|via| *via != self.header.id);
            match follower {
                Some(follower) => {
                    self.send_packet(
                        follower,
                        &Packet::Return(self.relayed(follower, host, answers)),
                        false,
                        out,
                    );
                }
                None => out.push(Action::ToAgent(ToAgent::Answers { to: host, answers })),
            }
        }
    }

    /// An agent sends a request to all replicas, and repeating one changes nothing. So every follower forwards it.
    pub(super) fn on_request(
        &mut self,
        now: Instant,
        host: Text,
        request: Numbered<Request>,
        out: &mut Vec<Action>,
    ) {
        let leader = self.node.raft.leader_id;
        if leader == self.header.id {
            let Numbered { number, version, body } = request;
            let mut observation = (body == Request::Describe).then(|| self.observation(now)).flatten();
            self.reconfigure(now, out, |reconfiguration, view| {
                let decision = reconfiguration.on_request(host, number, version, body, view);
                if let Some(ToAgent::Response { result: Ok(progress), .. }) = view.outputs.last_mut() {
                    progress.details.observation = observation.take();
                }
                decision
            });
        } else if leader != raft::INVALID_ID {
            self.send_packet(
                leader,
                &Packet::ForwardRequest(self.relayed(leader, host, request)),
                false,
                out,
            );
        }
    }

    pub(super) fn on_forwarded_request(
        &mut self,
        now: Instant,
        relayed: Relayed<Numbered<Request>>,
        out: &mut Vec<Action>,
    ) {
        let leads = self.node.raft.state == StateRole::Leader && relayed.to == self.header.id;
        let Some(version) = self.list().filter(|_| leads).map(|list| list.version) else { return };
        let mut actions = Vec::new();
        self.on_request(now, relayed.host, relayed.body, &mut actions);
        for action in actions {
            if let Action::ToAgent(ToAgent::Response { to, number, result }) = action {
                let response = self.relayed(relayed.from, to, Numbered { number, version, body: result });
                self.send_packet(relayed.from, &Packet::ReturnResponse(response), false, out);
            } else {
                out.push(action);
            }
        }
    }

    pub(super) fn on_returned_response(
        &self,
        relayed: Relayed<Numbered<Result<Progress, Refusal>>>,
        out: &mut Vec<Action>,
    ) {
        let Numbered { number, version, body: result } = relayed.body;
        // The agent waits for the list that a response refers to, and takes that to be this host's.
        if self.list().is_some_and(|list| list.version >= version) {
            out.push(Action::ToAgent(ToAgent::Response { to: relayed.host, number, result }));
        }
    }

    fn details(&self, now: Instant) -> ReplicaDetails {
        let raft = &self.node.raft;
        // A learner never campaigns, so it does not forget a dead leader.
        let follows =
            ![raft::INVALID_ID, raft.id].contains(&raft.leader_id) && raft.election_elapsed < ELECTION.start;
        let usage = self.log().state.as_ref().map_or_default(|state| state.data.usage());
        let is_current = follows && !self.has_differed && self.currency.is_current(now);
        ReplicaDetails {
            supports: LogVersion::LATEST,
            log_version: self.log().version(),
            follows,
            usage,
            is_current,
        }
    }

    fn relayed<T>(&self, to: ReplicaId, host: Text, body: T) -> Relayed<T> {
        Relayed { from: self.header.id, to, term: self.node.raft.term, host, body }
    }
}
