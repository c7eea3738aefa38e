//! Duties with `"quorum": false`: connects an [`Election`] for each with its guard and with the other hosts (elections.md).
//!
//! The table of offers has those hosts. `mismatch` finds the hosts that want a quorum, and `survey` lists the elections for operators.
//!
//! Invariant: a guard gets the same records as under the voters.

mod ended_terms;
mod mismatch;
mod survey;

pub(super) use self::survey::Survey;
use super::{Duties, LeaseState, LockRequest, datagram, notify};
use crate::cx::Cx;
use crate::cx::effect::{Effect, ReplyTo};
use crate::limits::ELECTION_HOSTS;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use villein_config::guard::protocol::GuardOrder;
use villein_core::command::Command;
use villein_core::election::{Action, Advert, Bid, Cause, Election, Input, Lease, LeaseNumber, Role};
use villein_core::gotext::duration;
use villein_core::lease::{Event, Want, WantId, Why};
use villein_core::limits::LEASE_ENDS_IN;
use villein_core::member::Status;
use villein_core::note::Level;
use villein_core::rng::Rng;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::floating::mac_text;
use villein_model::leaders::OUTRANKED;
use villein_model::peer::PeerMessage;
use villein_model::problem::listed;
use villein_model::text::escape;
use villein_rpc::request::Resume;
use villein_rpc::response::{Held, LeaseRecord};

/// Shortest time between two dials of failed members whose adverts arrive. In a one-way partition, all of them fail.
const ELECTION_REJOIN_PAUSE: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Elections {
    rng: Rng,
    /// Those in which this host takes part, by duty.
    own: BTreeMap<Text, OwnElection>,
    /// The duties that need a quorum here but not elsewhere, and when the other hosts are told so next.
    disputed: BTreeSet<Text>,
    dispute_at: Instant,
    /// Earliest time at which a failed member is dialled because its advert has arrived.
    rejoin_at: Instant,
}

#[derive(Debug)]
struct OwnElection {
    machine: Election,
    /// The request of its guard.
    want: Option<WantId>,
    /// What the machine was told last.
    hosts: Vec<Text>,
    is_vetoed: bool,
    /// Whether the guard was ordered to probe the addresses.
    is_probing: bool,
}

impl Elections {
    pub(super) fn new(seed: [u8; 32]) -> Elections {
        Elections {
            rng: Rng::new(seed),
            own: BTreeMap::new(),
            disputed: BTreeSet::new(),
            dispute_at: Instant::ORIGIN,
            rejoin_at: Instant::ORIGIN,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.own.is_empty()
    }

    /// By the clock of leases.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let dispute = (!self.disputed.is_empty()).then_some(self.dispute_at);
        self.own.values().map(|own| own.machine.deadline()).chain(dispute).min()
    }

    fn open(&mut self, duty: &Text, now: Instant, cx: &Cx<'_>) -> &mut OwnElection {
        self.own.entry(duty.clone()).or_insert_with(|| OwnElection {
            machine: Election::new(cx.node.name().into(), cx.settings.lease_time, self.rng.seed(), now),
            want: None,
            hosts: Vec::new(),
            is_vetoed: false,
            is_probing: false,
        })
    }

    fn names(&self) -> Vec<Text> {
        self.own.keys().cloned().collect()
    }
}

impl Duties {
    /// A lease is resumed where it was granted, even if the configuration has changed since.
    pub(super) fn is_for_election(&self, LockRequest { id, lock, .. }: &LockRequest) -> bool {
        let has_no_quorum = self.guards.status(id.conn).is_some_and(|status| status.has_no_quorum);
        lock.duty != 0
            && lock
                .resume
                .as_ref()
                .map_or(has_no_quorum, |lease| LeaseNumber::from(lease.number).is_elected())
    }

    pub(super) fn enter_election(
        &mut self,
        id: WantId,
        want: &Want,
        resume: Option<&Resume>,
        cx: &mut Cx<'_>,
    ) {
        let (duty, now) = (&want.name, self.now(cx));
        let own = self.elections.open(duty, now, cx);
        if resume.is_none() && own.want.is_some() {
            return self.on_event(id, Event::Refused(Why::Held(cx.node.name().into())), cx);
        }
        (own.want, own.is_probing) = (Some(id), false);
        let bid = Bid {
            priority: want.priority,
            preempts: want.takes_back,
            ends_in: want.ends_in.min(LEASE_ENDS_IN),
        };
        let input = resume.map_or(Input::Want(bid), |lease| {
            let [since, until] = [lease.life, lease.until].map(Instant::from_nanos);
            Input::Resume(bid, Lease { term: lease.number, since, until })
        });
        self.drive_election(duty, input, cx);
    }

    /// Ends a request, if it is one in an election.
    pub(super) fn leave_election(&mut self, id: WantId, how: Input<'_>, cx: &mut Cx<'_>) {
        let Some((duty, own)) = self.elections.own.iter_mut().find(|(_, own)| own.want == Some(id)) else {
            return;
        };
        let duty = duty.clone();
        own.want = None;
        self.drive_election(&duty, how, cx);
    }

    pub(super) fn on_advert(
        &mut self,
        (from, sender): (&[u8], SocketAddr),
        duty: &[u8],
        advert: Advert,
        cx: &mut Cx<'_>,
    ) {
        if cx.node.member(from).is_none() {
            self.routes.learn(from, sender);
        }
        // Gossip retries a failed member only now and then, and until then DNS and templates would not name it as the leader.
        let failed = cx
            .node
            .member(from)
            .filter(|member| member.status == Status::Failed && cx.clock.now >= self.elections.rejoin_at);
        if let Some(member) = failed {
            self.elections.rejoin_at = cx.clock.now + ELECTION_REJOIN_PAUSE;
            cx.command(
                ReplyTo::Nobody,
                Command::JoinSeeds { addrs: vec![member.socket_addr()], ignore_old: false },
            );
        }
        self.drive_election(&duty.into(), Input::Advert(from, advert), cx);
    }

    /// For a request in an election: this host and the others, with their addresses.
    pub(super) fn election_hosts(&self, id: WantId, cx: &Cx<'_>) -> Option<Vec<(Text, Option<SocketAddr>)>> {
        let own = self.elections.own.values().find(|own| own.want == Some(id))?;
        let peers = own
            .machine
            .peers()
            .take(ELECTION_HOSTS)
            .map(|(name, _)| (name.clone(), self.routes.to_candidate(name, cx)));
        Some(peers.chain([(cx.node.name().into(), None)]).collect())
    }

    pub(super) fn tick_elections(&mut self, cx: &mut Cx<'_>) {
        let now = self.now(cx);
        if self.ahead.is_some() && self.shutdown.is_none() {
            for duty in cx.settings.dynamic.duties_without_quorum() {
                self.elections.open(duty, now, cx);
            }
        }
        self.elections.send_quorum_offers(&self.offers.table, now, cx);
        for duty in self.elections.names() {
            if cx.settings.dynamic.elects(&duty) || self.elections.own[&duty].want.is_some() {
                self.tick_election(&duty, cx);
            } else {
                self.drive_election(&duty, Input::Leave, cx);
                self.elections.own.remove(&duty);
                self.offers.table.forget_objections(&duty);
            }
        }
    }

    fn tick_election(&mut self, duty: &Text, cx: &mut Cx<'_>) {
        self.abandon_hung_guard(duty, cx);
        let (hosts, veto) = (self.expected_hosts(duty, cx), self.veto(duty, cx));
        let Some(own) = self.elections.own.get_mut(duty) else { return };
        let is_new_veto = std::mem::replace(&mut own.is_vetoed, veto.is_some()) != veto.is_some();
        let are_new_hosts = std::mem::replace(&mut own.hosts, hosts.clone()) != hosts;
        if is_new_veto {
            self.drive_election(duty, Input::Veto(veto.is_some()), cx);
        }
        self.drive_election(duty, if are_new_hosts { Input::Hosts(&hosts) } else { Input::Tick }, cx);

        let own = &self.elections.own[duty];
        let Some(client) = own.want.and_then(|id| self.clients.get_mut(&id)) else { return };
        if matches!(own.machine.role(), Role::Leader(_) | Role::Leaving) {
            client.blocker = None;
            return;
        }
        let why = Text::from(veto.clone().unwrap_or_else(|| why_waiting(&own.machine)));
        client.blocker = veto.map(Text::from);
        if !matches!(self.states.get(duty), Some(LeaseState::Waiting(told)) if *told == why) {
            notify(&mut self.states, client, LeaseRecord::Waiting(why), cx);
        }
    }

    /// Addresses expire without their guard, so a duty that has nothing else can fail over. A command might still run.
    fn abandon_hung_guard(&mut self, duty: &Text, cx: &mut Cx<'_>) {
        let Some(id) = self.elections.own[duty].want else { return };
        let has_no_command =
            self.clients.get(&id).is_some_and(|client| self.guards.stops_at_once(client.request.conn));
        if has_no_command && self.guards.hung(cx.clock.now).any(|hung| hung == duty) {
            self.concede(id, "its guard did not respond", cx);
            self.leave_election(id, Input::Abandon, cx);
        }
    }

    /// The hosts of a duty. Its leader is among them even if the catalog lags.
    fn expected_hosts(&self, duty: &Text, cx: &Cx<'_>) -> Vec<Text> {
        let is_leader = matches!(self.elections.own[duty].machine.role(), Role::Leader(_));
        if self.offers.table.excludes(duty, cx.node.name()) && !is_leader {
            return Vec::new();
        }
        let last = self
            .leaders
            .table
            .slot(duty, 0)
            .last()
            .filter(|term| term.end.is_none() && term.token.is_elected());
        self.offers.table.electors(duty).chain(last.map(|term| &term.node)).cloned().collect()
    }

    /// Why this host must not take a duty, although its guard could run it.
    fn veto(&self, duty: &Text, cx: &Cx<'_>) -> Option<String> {
        let with_quorum = self.hosts_with_quorum(duty, cx);
        if !with_quorum.is_empty() {
            return Some(format!("the duty needs a quorum on {}", listed(&with_quorum)));
        }
        if self.offers.table.excludes(duty, cx.node.name()) {
            return Some(format!("at most {ELECTION_HOSTS} hosts can offer a duty without a quorum"));
        }
        let own = self.elections.own.get(duty).filter(|own| own.machine.is_listening())?;
        let (ip, mac) = self.guards.status(self.clients.get(&own.want?)?.request.conn)?.occupied?;
        Some(format!("it hears no leader, but another host ({}) answers for {ip}", mac_text(mac)))
    }

    pub(super) fn drive_elections(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        for duty in self.elections.names() {
            self.drive_election(&duty, input, cx);
        }
    }

    fn drive_election(&mut self, duty: &Text, input: Input<'_>, cx: &mut Cx<'_>) {
        let (now, mut actions) = (self.now(cx), Vec::new());
        let Some(own) = self.elections.own.get_mut(duty) else { return };
        own.machine.handle(now, input, &mut actions);
        let (want, is_listening) = (own.want, own.machine.is_listening());
        if std::mem::replace(&mut own.is_probing, is_listening) != is_listening {
            self.order(want, &GuardOrder::Probe(is_listening), cx);
        }
        self.report_ended_terms(duty, cx);
        for action in actions {
            match (action, want) {
                (Action::Send(host, advert), _) => {
                    if let Some(to) = self.routes.to_candidate(&host, cx) {
                        let body = datagram(&PeerMessage::Advert { from: cx.node.name(), duty, advert });
                        cx.command(ReplyTo::Nobody, Command::Tell { to, body });
                    }
                }
                (Action::Dial, _) => cx.emit(Effect::DialSeeds),
                (Action::Announce, _) => self.order(want, &GuardOrder::Announce, cx),
                (Action::Lead(lease, stop), Some(id)) => self.lead(id, duty, (lease, stop), cx),
                (Action::Stop(Cause::Preempted), Some(id)) => self.on_event(id, Event::GiveWay, cx),
                (Action::Stop(Cause::Expired), Some(id)) => self.on_event(id, Event::Lost, cx),
                (Action::Stop(Cause::Outranked(host, time)), Some(id)) => {
                    let (own, time) =
                        (Text::from(cx.node.name()), duration(Duration::from_secs(time.as_secs().max(1))));
                    self.concede(
                        id,
                        &format!("{OUTRANKED}{time} on both {host} and {own}, which did not hear each other"),
                        cx,
                    );
                }
                (Action::Lead(..) | Action::Stop(_), None) => debug_assert!(false, "a leader has a guard"),
            }
        }
    }

    /// Has the packet made that ends the term. The guard gets its lease with it.
    fn lead(&mut self, id: WantId, duty: &Text, (lease, stop): (Lease, Instant), cx: &mut Cx<'_>) {
        let machine = &self.elections.own[duty].machine;
        let (role, advert) = (machine.role(), machine.release_advert(lease.term));
        let has_rival = machine.peers().any(|(_, role)| role.is_some_and(goes_on));
        if let Some(host) = self.leader_with_quorum(duty, cx) {
            self.concede(id, &format!("{host} runs it with a quorum"), cx);
        } else if goes_on(role) && !has_rival {
            self.track_elected_term(id, lease.term, cx);
        }
        let Some(client) = self.clients.get_mut(&id) else { return };
        if client.held.is_none() {
            cx.log(
                Level::Info,
                "agent",
                &format!("acquired {} ({})", escape::line(duty), LeaseNumber::Elected(lease.term)),
            );
        }
        let [life, stop, until] = [lease.since, stop, lease.until].map(Instant::as_nanos);
        client.held = Some(Held {
            number: lease.term,
            life,
            place: LeaseNumber::ELECTED_SLOT,
            stop,
            until,
            ..Held::default()
        });
        let body = datagram(&PeerMessage::Advert { from: cx.node.name(), duty, advert });
        cx.command(ReplyTo::Farewell(id), Command::Seal { body });
    }

    /// Leaves a duty to another host at once.
    fn concede(&mut self, id: WantId, why: &str, cx: &mut Cx<'_>) {
        self.concede_term(id, why, cx);
        if let Some(client) = self.clients.get(&id) {
            notify(&mut self.states, client, LeaseRecord::End(why.into()), cx);
        }
        self.order(Some(id), &GuardOrder::Yield, cx);
    }

    fn order(&self, want: Option<WantId>, order: &GuardOrder, cx: &mut Cx<'_>) {
        if let Some(client) = want.and_then(|id| self.clients.get(&id)) {
            self.guards.order(client.request.conn, order, cx);
        }
    }
}

fn goes_on(role: Role) -> bool {
    matches!(role, Role::Leader(leader) if !leader.is_stopping)
}

fn why_waiting(machine: &Election) -> String {
    match machine.peers().find(|(_, role)| matches!(role, Some(Role::Leader(_)))) {
        Some((leader, _)) => format!("{} holds it", escape::line(leader)),
        None if machine.is_listening() => "listening for a leader".to_owned(),
        None => "election is in progress".to_owned(),
    }
}
