//! `villein drain`: changes the state of the host, waits for the drain barrier, and decides the outcome.
//!
//! Invariant: the outcome is [`Outcome::Refused`] only if nothing has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use villein_model::drain::{DrainReason, INSTANCE_MARK};
use villein_model::limits::DRAIN_PROBES;
use villein_model::out_of_service::OutOfService;
use villein_model::problem::{Code, listed};
use villein_model::remedy;
use villein_model::service::{Instance, ServiceName};
use villein_rpc::drain::{AwaitDrain, DrainWithReason, NEEDS_VOTE, unasked};
use villein_rpc::request::{Drain, DrainService};
use villein_rpc::response::{Duties, Finding, Stats, Status};
use villein_rpc::{Request, Text};

/// What is drained.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The agent's host.
    Host,
    /// One of its services.
    Service(Text),
    /// One of its instances, by its ID.
    Instance(Text),
    /// The host, until its next boot.
    Shutdown,
}

impl Target {
    /// What requests call it; empty for the host.
    fn name(&self) -> Text {
        match self {
            Target::Service(name) => name.clone(),
            Target::Instance(id) => format!("{INSTANCE_MARK}{id}").into(),
            Target::Host | Target::Shutdown => Text::default(),
        }
    }

    /// The request that drains it, or ends its drain.
    pub fn request(&self, off: bool, seconds: u64, reason: &DrainReason) -> Request {
        let name = self.name();
        // An empty name of a service must be refused, and not drain the host.
        let reason = reason.text().filter(|_| !off && (*self == Target::Host || !name.is_empty()));
        match (self, reason) {
            (Target::Shutdown, _) => Request::Retire,
            (_, Some(reason)) => Request::DrainWithReason(DrainWithReason {
                name,
                seconds,
                reason: reason.into(),
                has_more: false,
            }),
            (Target::Host, None) => Request::Drain(Drain { off, seconds }),
            (_, None) => Request::DrainService(DrainService { name, off, seconds, has_more: false }),
        }
    }

    /// Whether both mean the same, although the name of a service may differ in case.
    pub fn is(&self, other: &Target) -> bool {
        match (self, other) {
            (Target::Service(one), Target::Service(other)) => ServiceName(one).is(other),
            _ => self == other,
        }
    }

    /// The same target by the ID that its instance has in lists, where a twin has none of its own. `stats` are those of its host.
    #[must_use]
    pub fn as_listed(&self, stats: &Stats) -> Target {
        let Target::Instance(id) = self else { return self.clone() };
        let instance = stats.get(&b"twins"[..]).and_then(|twins| twins.get(id));
        Target::Instance(instance.unwrap_or(id).clone())
    }

    /// Whether it takes this instance of the agent's host out of service.
    pub fn covers(&self, one: &Instance<'_>) -> bool {
        match self {
            Target::Service(name) => one.service().is(name),
            Target::Instance(id) => one.answers_to(id),
            Target::Host | Target::Shutdown => true,
        }
    }
}

/// A drain, or the end of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// What is drained.
    pub target: Target,
    /// Whether the drain ends.
    pub off: bool,
    /// Time after which it ends by itself; 0 for never.
    pub seconds: u64,
    /// Why it is drained.
    pub reason: DrainReason,
    /// Longest wait for the members.
    pub timeout_ns: u64,
}

/// What the driver does next.
#[derive(Debug, PartialEq)]
pub enum Step {
    /// Send this request. Its reply has no body, and is [`Answer::Done`].
    Change(Request),
    /// Send this request. Its reply is [`Answer::Blockers`].
    Await(AwaitDrain),
    /// Report this outcome, and exit.
    End(Outcome),
}

/// The agent's reply to a [`Step`].
#[derive(Debug)]
pub enum Answer {
    /// The change is in force.
    Done,
    /// What the barrier still waited for at its end.
    Blockers(Vec<Finding>),
    /// The agent's error text.
    Refused(Text),
}

/// How the command ends, unless its connection breaks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All live members have applied the change.
    Confirmed {
        /// Failed members. One that is only partitioned may still send traffic.
        passed_over: Vec<Text>,
        /// Members that have left or are leaving. Their load balancers may still run.
        left: Vec<Text>,
        /// Live members whose agents cannot confirm a drain.
        unsupported: Vec<Text>,
        /// Members with clients of the Consul API that have not fetched the change in time.
        late: Vec<Finding>,
        /// Set if the quorum needs this host, and no other can take its vote. It is a sentence.
        needs_vote: Option<Text>,
    },
    /// The change is in force, but these blockers remained at the timeout.
    Unconfirmed(Vec<Finding>),
    /// Nothing has changed, for this reason.
    Refused(Text),
}

/// One run of the command.
#[derive(Debug)]
pub struct DrainClient {
    order: Order,
    /// Whether the agent has accepted the change.
    is_in_force: bool,
}

impl DrainClient {
    /// Begins a run, and returns its first step.
    pub fn start(order: Order) -> (DrainClient, Step) {
        let change = order.target.request(order.off, order.seconds, &order.reason);
        (DrainClient { order, is_in_force: false }, Step::Change(change))
    }

    /// Takes the answer to the last step, and returns the next one.
    pub fn handle(&mut self, answer: Answer) -> Step {
        let outcome = match answer {
            Answer::Done => {
                self.is_in_force = true;
                return Step::Await(self.order.barrier());
            }
            Answer::Blockers(entries) => Outcome::of_barrier(entries),
            Answer::Refused(what) if self.is_in_force => {
                Outcome::Unconfirmed(vec![Finding { node: "the agent".into(), what, ..Finding::default() }])
            }
            Answer::Refused(why) => Outcome::Refused(why),
        };
        Step::End(outcome)
    }
}

impl Outcome {
    /// Separates the blockers in the barrier's reply from its notes, which are no failure.
    fn of_barrier(mut entries: Vec<Finding>) -> Outcome {
        let needs_vote = entries.extract_if(.., |one| one.weight == NEEDS_VOTE).last().map(|one| one.what);
        let (not_asked, late): (Vec<Finding>, Vec<Finding>) =
            entries.into_iter().partition(|one| one.weight == unasked::WEIGHT);
        if late.iter().any(|one| one.weight != "note") {
            return Outcome::Unconfirmed(late);
        }

        let (mut passed_over, mut left, mut unsupported) = (Vec::new(), Vec::new(), Vec::new());
        for Finding { node, what, .. } in not_asked {
            match &*what.to_string() {
                unasked::LEFT => left.push(node),
                unasked::UNSUPPORTED => unsupported.push(node),
                _ => passed_over.push(node),
            }
        }
        Outcome::Confirmed { passed_over, left, unsupported, late, needs_vote }
    }
}

impl Order {
    /// The request that waits until it is carried out.
    pub fn barrier(&self) -> AwaitDrain {
        // At a shutdown, the end of duties may have to wait for the end of this command.
        let duties = !self.off && self.target == Target::Host;
        AwaitDrain {
            service: self.target.name(),
            work: self.off,
            duties,
            timeout: self.timeout_ns,
            unasked: true,
            quorum: duties,
            has_more: false,
        }
    }
}

/// The services whose healthy instances are all on this host, and among the targets. `all` is sorted by service. The instances
/// of the hosts that are `going` do not count.
pub fn last_healthy(all: &[Instance<'_>], host: &Text, targets: &[Target], going: &[Text]) -> Vec<String> {
    let healthy: Vec<_> =
        all.iter().filter(|one| one.health.gets_traffic() && !going.contains(&one.host().name)).collect();
    let is_meant =
        |one: &&Instance<'_>| one.host().name == *host && targets.iter().any(|target| target.covers(one));
    let services = healthy.chunk_by(|one, other| one.service() == other.service());
    services
        .filter(|instances| instances.iter().all(is_meant))
        .map(|instances| instances[0].service().to_string())
        .collect()
}

/// The backends on which the services of these targets would depend, for the load balancers to probe. The services with the
/// fewest come first, and one that does not fit is left out, because a part of its backends would prove nothing.
pub fn remaining_backends(
    all: &[Instance<'_>],
    host: &Text,
    targets: &[Target],
    going: &[Text],
) -> Vec<Text> {
    let healthy: Vec<_> =
        all.iter().filter(|one| one.health.gets_traffic() && !going.contains(&one.host().name)).collect();
    let is_meant =
        |one: &&Instance<'_>| one.host().name == *host && targets.iter().any(|target| target.covers(one));

    let mut services: Vec<BTreeSet<SocketAddr>> = healthy
        .chunk_by(|one, other| one.service() == other.service())
        .filter(|instances| instances.iter().any(is_meant))
        .map(|instances| instances.iter().filter(|one| !is_meant(one)).map(|one| one.addr()).collect())
        .collect();
    services.sort_by_key(BTreeSet::len);

    let mut backends = BTreeSet::new();
    for service in services {
        if backends.union(&service).count() <= DRAIN_PROBES {
            backends.extend(service);
        }
    }
    backends.iter().map(|addr| addr.to_string().into()).collect()
}

/// Like [`last_healthy`], as each load balancer sees it: the instances that it cannot reach do not count. Returns each service
/// with the load balancers that would have no backend for it.
pub fn last_reachable(
    all: &[Instance<'_>],
    host: &Text,
    targets: &[Target],
    going: &[Text],
    status: &Status,
) -> BTreeMap<String, Vec<Text>> {
    let mut unreachable: BTreeMap<&Text, BTreeSet<&Text>> = BTreeMap::new();
    for fault in status.faults.iter().filter(|fault| !fault.backends.is_empty()) {
        for balancer in &fault.hosts {
            unreachable.entry(balancer).or_default().extend(&fault.backends);
        }
    }
    for probed in &status.unreachable {
        unreachable.entry(&probed.node).or_default().extend(&probed.backends);
    }

    // A load balancer that is drained with its host serves nobody.
    if targets.contains(&Target::Host) {
        unreachable.remove(host);
    }

    let mut found: BTreeMap<String, Vec<Text>> = BTreeMap::new();
    for (balancer, backends) in unreachable {
        let mut reachable = all.to_vec();
        reachable.retain(|one| !backends.contains(&Text::from(one.addr().to_string())));
        for service in last_healthy(&reachable, host, targets, going) {
            found.entry(service).or_default().push(balancer.clone());
        }
    }
    found
}

/// Those of this host's duties that no other host holds or waits for, except hosts that are `going`.
pub fn last_candidate(duties: &Duties, own: &[Text], host: &Text, going: &[Text]) -> Vec<Text> {
    let has_other = |name: &&Text| {
        let leases = duties.leases.iter().filter(|duty| duty.name == **name);
        let mut hosts =
            leases.flat_map(|duty| duty.holders.iter().map(|holder| &holder.node).chain(&duty.waiting));
        hosts.any(|other| other != host && !going.contains(other))
    };
    own.iter().filter(|name| !has_other(name)).cloned().collect()
}

/// Addresses that no host would have after a drain or a move, because the next leader of their duty lacks them.
#[derive(Debug)]
pub struct AddressLoss {
    duty: Text,
    successor: Text,
    ips: Vec<Text>,
}

impl AddressLoss {
    /// The losses if this host is drained after those that are `going`. Unknown addresses cause none.
    pub fn all(duties: &Duties, host: &Text, going: &[Text]) -> Vec<AddressLoss> {
        let goes = |other: &Text| other == host || going.contains(other);
        let losses = duties.leases.iter().filter_map(|duty| {
            let leader = &duty.holders.iter().find(|holder| goes(&holder.node))?.node;
            let next = duty.waiting.iter().position(|other| !goes(other))?;
            let successor = &duty.waiting[next];

            // A standby matters only if the leader's drain has counted on it.
            if leader != host && !duty.waiting[..next].contains(host) {
                return None;
            }

            AddressLoss::of_move(duties, &duty.name, leader, successor)
        });
        losses.collect()
    }

    /// The loss if a duty moves between these hosts. Unknown addresses cause none.
    pub fn of_move(duties: &Duties, duty: &Text, leader: &Text, successor: &Text) -> Option<AddressLoss> {
        let set_of =
            |host: &Text| duties.addresses.iter().find(|set| set.duty == *duty && set.hosts.contains(host));
        let kept = &set_of(successor)?.ips;
        let ips: Vec<Text> = set_of(leader)?.ips.iter().filter(|ip| !kept.contains(ip)).cloned().collect();
        (!ips.is_empty()).then(|| AddressLoss { duty: duty.clone(), successor: successor.clone(), ips })
    }

    /// A sentence without a remedy. It is not escaped.
    pub fn consequence(&self) -> String {
        format!("{} lacks {}, which no host has after the move", self.successor, listed(&self.ips))
    }

    /// Whether the operator has accepted the difference. Any host can do so, and only `status` asks them all.
    pub fn is_accepted(&self, status: &Status) -> bool {
        let name = Text::from(self.duty.to_string());
        !status
            .faults
            .iter()
            .any(|fault| fault.code == Code::DutyAddressesDiffer.row().code && fault.name == name)
    }

    /// The reason for the refusal, with its remedy. It is not escaped.
    pub fn describe(&self) -> String {
        let AddressLoss { duty, successor, ips } = self;
        format!(
            "the duty {duty} would move to {successor}, which lacks {}. Correct its addresses, or choose a leader \
             that has them with 'villein duties -move={} -to=HOST'.",
            listed(ips),
            remedy::argument(duty)
        )
    }
}

/// The drains of the host with these statistics.
pub fn in_force(stats: &Stats) -> Vec<Target> {
    let named = |name: &Text| match name.strip_prefix(&[INSTANCE_MARK as u8]) {
        Some(id) => Target::Instance(id.into()),
        None => Target::Service(name.clone()),
    };
    let of_instances = stats.get(&b"drains"[..]).into_iter().flat_map(|drains| drains.keys()).map(named);
    let out = stats.get(&b"tags"[..]).and_then(OutOfService::of);
    of_instances.chain(out.is_some_and(|out| out.is_drained()).then_some(Target::Host)).collect()
}

/// The drains that still keep an instance of `target` out of service when those of all `ended` are over. `stats` and `own`
/// are the statistics and the instances of the host.
pub fn remaining(stats: &Stats, own: &[Instance<'_>], target: &Target, ended: &[Target]) -> Vec<Target> {
    let mut drains = in_force(stats);
    drains.retain(|drain| {
        !ended.iter().any(|one| one.is(drain))
            && own.iter().any(|one| drain.covers(one) && target.covers(one))
    });
    drains
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_rpc::response::Member;

    fn outcome(answers: impl IntoIterator<Item = Answer>) -> Option<Outcome> {
        let (mut client, _) = DrainClient::start(Order {
            target: Target::Host,
            off: false,
            reason: DrainReason::default(),
            seconds: 0,
            timeout_ns: 1,
        });
        let mut steps: Vec<Step> = answers.into_iter().map(|answer| client.handle(answer)).collect();
        if let Step::End(outcome) = steps.pop()? { Some(outcome) } else { None }
    }

    fn confirmed(names: [&[&str]; 3]) -> Outcome {
        let [passed_over, left, unsupported] =
            names.map(|names| names.iter().map(|&name| name.into()).collect());
        Outcome::Confirmed { passed_over, left, unsupported, late: Vec::new(), needs_vote: None }
    }

    #[test]
    fn unasked_members_in_the_reply_are_named_and_are_no_blockers() {
        let entry = |(node, what): (&str, &str)| Finding {
            weight: "unasked".into(),
            node: node.into(),
            what: what.into(),
            ..Finding::default()
        };
        let mut entries = [("a", "failed"), ("b", "left"), ("c", "unsupported")].map(entry).to_vec();
        assert_eq!(
            outcome([Answer::Done, Answer::Blockers(entries.clone())]),
            Some(confirmed([&["a"], &["b"], &["c"]]))
        );
        entries.push(Finding::default());
        assert_eq!(
            outcome([Answer::Done, Answer::Blockers(entries)]),
            Some(Outcome::Unconfirmed(vec![Finding::default()]))
        );
    }

    #[test]
    fn only_a_refused_change_is_a_refusal() {
        let refused = |why: &str| Answer::Refused(why.into());
        assert_eq!(outcome([refused("no")]), Some(Outcome::Refused("no".into())));
        assert!(matches!(outcome([Answer::Done, refused("no")]), Some(Outcome::Unconfirmed(_))));
    }

    #[test]
    fn only_the_last_healthy_instance_is_worth_a_warning() {
        use villein_core::catalog::Lists;
        use villein_model::service::{SERVICES, Service, Services, State, write};
        let member = |name: &str, services: &[(&str, State)]| {
            let service = |&(name, state): &(&str, State)| Service {
                name: name.to_owned(),
                port: 80,
                state,
                tags: [].into(),
            };
            let tags =
                [(SERVICES.into(), write(&services.iter().map(service).collect::<Vec<_>>()).into())].into();
            Member {
                name: name.into(),
                addr: vec![10, 0, 0, 1],
                status: "alive".into(),
                tags,
                ..Member::default()
            }
        };
        let members = [
            member("a", &[("api", State::Well), ("db", State::Well), ("web", State::Well)]),
            member("b", &[("api", State::Ill), ("web", State::Well)]),
        ];
        let services = Services::of_records(&members, &Lists::default());
        assert_eq!(last_healthy(&services.of(&[]), &"a".into(), &[Target::Host], &[]), ["api", "db"]);
        assert_eq!(last_healthy(&services.of(&[]), &"b".into(), &[Target::Host], &["a".into()]), ["web"]);
        let some = ["DB", "web"].map(|name| Target::Service(name.into()));
        assert_eq!(last_healthy(&services.of(&[]), &"a".into(), &some, &[]), ["db"]);
        assert_eq!(last_healthy(&services.of(&[]), &"b".into(), &[Target::Host], &[]), [""; 0]);
    }

    #[test]
    fn empty_reply_of_the_barrier_confirms_the_drain() {
        assert_eq!(outcome([Answer::Done, Answer::Blockers(Vec::new())]), Some(confirmed([&[], &[], &[]])));
    }
}
