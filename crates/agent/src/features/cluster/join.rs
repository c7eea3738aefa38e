//! Joins: they resolve texts to addresses, have the node contact these, and report the outcome (agent.md 5.3 and 8).
//!
//! Every join works the same way, whatever started it: names are looked up, the node tries all addresses at once, and
//! the outcome is logged and returned to the part that asked. [`seeds`](crate::features::cluster::seeds) decides when the
//! configured addresses are joined.
//!
//! Invariant: each join ends with one `JoinEnded`, and waits for nothing but lookups and the node.

use crate::cx::Cx;
use crate::cx::effect::{Effect, JoinOutcome, JoinPurpose, ReplyTo};
use crate::limits::{JOIN_LOOKUPS, JOINS};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::iter::Peekable;
use std::net::SocketAddr;
use villein_config::entry::join::Target;
use villein_core::command::{Command, Reply};
use villein_core::exchange_error::ExchangeError;
use villein_core::member::Status;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_model::contact::ConnectFailure;
use villein_model::io::{Lookup, ResolveId};
use villein_model::text::escape;

/// Addresses in one join.
const JOIN_ADDRESSES: usize = 1024;

/// Addresses that are contacted in one such check. Each node that answers names all others that it knows, so a name
/// with hundreds of addresses need not be contacted hundreds of times. If these addresses are dead, the next check
/// tries others.
const HEALING_CONTACTS: usize = 3;

/// All running joins.
#[derive(Debug, Default)]
pub(crate) struct Joins {
    running: BTreeMap<u64, Join>,
    next_join: u64,
    lookups: BTreeMap<ResolveId, (u64, usize)>,
    next_lookup: u64,
    /// Why the last attempt of `retry_join` reached no other node.
    pub(super) last_failure: Option<JoinFailure>,
    /// Address at which a node answered the last join, if no member advertises it.
    pub(super) unadvertised_seed: Option<SocketAddr>,
}

/// Why one address of a join was not reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JoinFailure {
    pub(crate) kind: JoinFailureKind,
    /// The error as Serf prints it.
    pub(crate) message: String,
}

/// The step of a join that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum JoinFailureKind {
    /// The lookup of this address, as it was written.
    Resolve(Text),
    Connect(SocketAddr, ConnectFailure),
    /// The connection was made, but the exchange has failed.
    Exchange(SocketAddr),
}

#[derive(Debug)]
struct Join {
    purpose: JoinPurpose,
    replay: bool,
    targets: Vec<Attempt>,
    /// Lookups that have not started: the index of the target, and what to look up.
    to_look_up: VecDeque<(usize, Target)>,
    /// Number of running lookups.
    lookups: usize,
    /// Number of live nodes, including this one, when the addresses were contacted.
    live_before: usize,
}

/// One address of a join, as it was written.
#[derive(Debug)]
struct Attempt {
    text: Text,
    /// Its resolved addresses, or why there are none; empty during the lookup.
    found: Result<Vec<SocketAddr>, String>,
}

impl Joins {
    /// Starts a join.
    pub(crate) fn begin(&mut self, purpose: JoinPurpose, texts: &[Text], replay: bool, cx: &mut Cx<'_>) {
        let level = if purpose.is_quiet() { Level::Debug } else { Level::Info };
        cx.log(level, "agent", &format!("joining: {} replay: {replay}", shown(texts)));
        if texts.len() > JOIN_ADDRESSES || !self.has_place(purpose) {
            let what =
                if texts.len() > JOIN_ADDRESSES { "addresses in one join" } else { "joins in progress" };
            let result = Err(format!("too many {what}"));
            report(JoinOutcome { purpose, result, reached: Vec::new(), missed: false, refused: false }, cx);
            return;
        }
        let number = self.next_join;
        self.next_join += 1;
        let mut join = Join {
            purpose,
            replay,
            targets: Vec::new(),
            to_look_up: VecDeque::new(),
            lookups: 0,
            live_before: 0,
        };
        for (index, text) in texts.iter().enumerate() {
            let found = match Target::parse(text, cx.settings.bind_port) {
                Ok(Target::Address(addr)) => Ok(vec![addr]),
                Ok(target) => {
                    join.to_look_up.push_back((index, target));
                    Ok(Vec::new())
                }
                Err(why) => Err(why),
            };
            join.targets.push(Attempt { text: text.clone(), found });
        }
        self.running.insert(number, join);
        self.advance(number, cx);
    }

    /// Whether another join may start. The agent's own joins always may, because they are few.
    pub(super) fn is_running(&self) -> bool {
        !self.running.is_empty()
    }

    fn has_place(&self, purpose: JoinPurpose) -> bool {
        purpose.is_own() || self.running.values().filter(|join| !join.purpose.is_own()).count() < JOINS
    }

    /// Handles the answer to a lookup.
    pub(crate) fn on_resolved(
        &mut self,
        id: ResolveId,
        result: Result<&[SocketAddr], &str>,
        cx: &mut Cx<'_>,
    ) {
        let Some((number, index)) = self.lookups.remove(&id) else { return };
        let Some(join) = self.running.get_mut(&number) else { return };
        join.targets[index].found = result.map(<[SocketAddr]>::to_vec).map_err(str::to_owned);
        join.lookups -= 1;
        self.advance(number, cx);
    }

    /// Starts as many lookups as may run at once, or contacts all addresses when no lookup is left.
    fn advance(&mut self, number: u64, cx: &mut Cx<'_>) {
        let Some(join) = self.running.get_mut(&number) else { return };
        while join.lookups < JOIN_LOOKUPS
            && let Some((index, target)) = join.to_look_up.pop_front()
        {
            let (host, port, lookup) = match target {
                Target::Host(host, port) => (host, port, Lookup::Host),
                Target::Service(name, port) => (name, port, Lookup::Service),
                Target::Address(_) => continue,
            };
            let id = ResolveId(self.next_lookup);
            self.next_lookup += 1;
            self.lookups.insert(id, (number, index));
            join.lookups += 1;
            cx.out.resolve(id, host, port, lookup);
        }
        if join.lookups > 0 {
            return;
        }
        join.live_before = cx.node.live_nodes();
        if let JoinPurpose::Bootstrap { .. } = join.purpose {
            let seed = |target: &Attempt| (target.text.clone(), target.found.clone().unwrap_or_default());
            cx.emit(Effect::SeedsResolved(join.targets.iter().map(seed).collect()));
        }
        if let JoinPurpose::Healing { draw } | JoinPurpose::Bootstrap { draw } = join.purpose {
            join.leave_members_alone(draw, cx);
        }
        let addrs: Vec<SocketAddr> =
            join.targets.iter().filter_map(|target| target.found.as_ref().ok()).flatten().copied().collect();
        let ignore_old = !join.replay;
        let command = if join.purpose.is_own() {
            Command::JoinSeeds { addrs, ignore_old }
        } else {
            Command::Join { addrs, ignore_old }
        };
        cx.command(ReplyTo::Join(number), command);
    }

    /// Drops a rejection once a member is live, so that it is not given as the cause of a later partition.
    pub(super) fn forget_rejection(&mut self, cx: &Cx<'_>) {
        self.last_failure
            .take_if(|failure| matches!(failure.kind, JoinFailureKind::Exchange(_)) && cx.node.others_live());
    }

    /// Handles the node's reply.
    pub(crate) fn on_reply(&mut self, number: u64, reply: &Reply, cx: &mut Cx<'_>) {
        let Some(join) = self.running.remove(&number) else { return };
        let (purpose, reached) = (join.purpose, Vec::new());
        let mut ended = JoinOutcome { purpose, result: Ok(0), reached, missed: false, refused: false };
        match reply {
            Reply::Joined { contacted, failures } => {
                ended.refused = failures.iter().any(|(_, error)| *error == ExchangeError::TooMany);
                let (reached, bullets) = join.outcome(failures);
                ended.missed = !bullets.is_empty();
                ended.reached = reached;
                // An agent that leaves strangers alone has a cluster, and needs no other.
                let met_stranger =
                    failures.iter().any(|(_, error)| matches!(error, ExchangeError::Stranger(_)));
                if matches!(join.purpose, JoinPurpose::Retry | JoinPurpose::Early) {
                    // A host at a join address always reaches itself, which must not hide that the others reject its key.
                    let is_rejection =
                        |failure: &&JoinFailure| matches!(failure.kind, JoinFailureKind::Exchange(_));
                    self.last_failure = match *contacted {
                        0 => bullets.first().cloned(),
                        _ if cx.node.others_live() => None,
                        _ => bullets.iter().find(is_rejection).cloned(),
                    };
                }
                join.find_unadvertised(failures, &mut self.unadvertised_seed, cx);
                ended.result = if *contacted > 0 || bullets.is_empty() || met_stranger {
                    join.log_failures(failures, cx);
                    Ok(*contacted)
                } else {
                    Err(error_list(&bullets))
                };
            }
            Reply::Failed(why) => ended.result = Err(why.to_string()),
            Reply::Done
            | Reply::Cut { .. }
            | Reply::QueryStarted { .. }
            | Reply::Keys(_)
            | Reply::Calling { .. }
            | Reply::Sealed(_) => {
                ended.result = Err("the join returned no result".to_owned());
            }
        }
        if matches!(join.purpose, JoinPurpose::Healing { .. }) {
            let brought = cx.node.live_nodes().saturating_sub(join.live_before);
            if brought > 0 && !ended.reached.is_empty() {
                let members = if brought == 1 { "live member" } else { "live members" };
                let text = format!("found {brought} more {members} through seeds {}", shown(&ended.reached));
                cx.log(Level::Info, "agent", &text);
            }
        }
        report(ended, cx);
    }
}

impl JoinPurpose {
    /// Whether the join is repeated in the background for ever, so that only its changes are worth logging.
    fn is_quiet(self) -> bool {
        matches!(self, JoinPurpose::Healing { .. } | JoinPurpose::Bootstrap { .. } | JoinPurpose::Early)
    }

    /// Whether the agent joins its seeds by itself.
    fn is_own(self) -> bool {
        !matches!(self, JoinPurpose::Rpc(_) | JoinPurpose::Discovery)
    }
}

impl Join {
    /// Removes the addresses of live members and of this node. Keeps at most as many as one round of healing contacts,
    /// which is enough to find the members behind them.
    fn leave_members_alone(&mut self, draw: u64, cx: &Cx<'_>) {
        let is_live = |addr| {
            cx.node
                .members_at(addr)
                .any(|member| member.status == Status::Alive && !cx.node.awaits(&member.name))
        };
        let mut known = BTreeSet::from_iter([cx.settings.advertised()]);
        for found in self.targets.iter_mut().filter_map(|target| target.found.as_mut().ok()) {
            found.retain(|addr| known.insert(*addr) && !is_live(*addr));
        }
        let lists = || self.targets.iter().filter_map(|target| target.found.as_ref().ok());
        let total: usize = lists().map(Vec::len).sum();
        if total <= HEALING_CONTACTS || !cx.node.others_live() {
            return;
        }
        // Keeps a window of addresses that begins at a random place and wraps around at the end.
        let first = (draw % total as u64) as usize;
        let mut position = 0;
        for found in self.targets.iter_mut().filter_map(|target| target.found.as_mut().ok()) {
            found.retain(|_| {
                let distance = (position + total - first) % total;
                position += 1;
                distance < HEALING_CONTACTS
            });
        }
    }

    /// If any other host has answered, sets `found` to an address of one that no member advertises.
    fn find_unadvertised(
        &self,
        failures: &[(SocketAddr, ExchangeError)],
        found: &mut Option<SocketAddr>,
        cx: &Cx<'_>,
    ) {
        let tried = self.targets.iter().filter_map(|target| target.found.as_ref().ok()).flatten();
        let mut answered: BTreeSet<SocketAddr> =
            tried.copied().filter(|addr| !addr.ip().is_loopback()).collect();
        for (addr, _) in failures {
            answered.remove(addr);
        }
        if !answered.is_empty() {
            *found = answered.into_iter().find(|addr| cx.node.members_at(*addr).next().is_none());
        }
    }

    /// Logs the failures of a join that reached at least one node. A name without an address deserves a warning,
    /// because it is often a mistake. Nodes that are down are normal.
    fn log_failures(&self, failures: &[(SocketAddr, ExchangeError)], cx: &mut Cx<'_>) {
        let level = if self.purpose.is_quiet() { Level::Debug } else { Level::Warn };
        for target in &self.targets {
            if let Err(why) = &target.found {
                let text = failed_lookup(&target.text, why).message;
                cx.log_sparingly("seeds not resolved", (level, "memberlist"), &text);
            }
        }
        for (addr, error) in failures {
            let text = failed_join(*addr, error).message;
            cx.log_sparingly("seeds not reached", (Level::Debug, "memberlist"), &text);
        }
    }

    /// Returns the texts that led to a node, and the failures in the order of the texts and their addresses.
    fn outcome(&self, failures: &[(SocketAddr, ExchangeError)]) -> (Vec<Text>, Vec<JoinFailure>) {
        let mut failures = failures.iter().peekable();
        let (mut reached, mut bullets) = (Vec::new(), Vec::new());
        for target in &self.targets {
            match &target.found {
                Err(why) => bullets.push(failed_lookup(&target.text, why)),
                Ok(addrs) => {
                    let before = bullets.len();
                    take_failures(addrs, &mut failures, &mut bullets);
                    if bullets.len() - before < addrs.len() {
                        reached.push(target.text.clone());
                    }
                }
            }
        }
        bullets.extend(failures.map(|(addr, error)| failed_join(*addr, error)));
        (reached, bullets)
    }
}

/// Formats texts as `[A B]`.
fn shown(texts: &[Text]) -> String {
    let texts: Vec<_> = texts.iter().map(|text| escape::line(text)).collect();
    format!("[{}]", texts.join(" "))
}

/// Takes the failures of `addrs` from `failures`, which has the order of all addresses.
fn take_failures<'a>(
    addrs: &[SocketAddr],
    failures: &mut Peekable<impl Iterator<Item = &'a (SocketAddr, ExchangeError)>>,
    bullets: &mut Vec<JoinFailure>,
) {
    for addr in addrs {
        if let Some((_, error)) = failures.next_if(|(failed, _)| failed == addr) {
            bullets.push(failed_join(*addr, error));
        }
    }
}

fn failed_lookup(text: &[u8], why: &str) -> JoinFailure {
    let message = format!("Failed to resolve {}: {}", escape::line(text), escape::line(why.as_bytes()));
    JoinFailure { kind: JoinFailureKind::Resolve(text.into()), message }
}

fn failed_join(addr: SocketAddr, error: &ExchangeError) -> JoinFailure {
    let why = match error {
        ExchangeError::Connect(why) => format!("dial tcp {addr}: connect: {}", escape::line(why.as_bytes())),
        ExchangeError::Broken(why) => format!("read tcp {addr}: {}", escape::line(why.as_bytes())),
        ExchangeError::ConnectTimedOut => format!("dial tcp {addr}: i/o timeout"),
        ExchangeError::TimedOut => format!("read tcp {addr}: i/o timeout"),
        other => escape::line(other.to_string().as_bytes()).into_owned(),
    };
    let kind = ConnectFailure::of(error)
        .map_or(JoinFailureKind::Exchange(addr), |how| JoinFailureKind::Connect(addr, how));
    JoinFailure { kind, message: format!("Failed to join {}: {why}", addr.ip()) }
}

/// Formats errors as `2 errors occurred:` and a bullet for each (cli.md 5.5).
fn error_list(bullets: &[JoinFailure]) -> String {
    let noun = if bullets.len() == 1 { "error" } else { "errors" };
    let mut text = format!("{} {noun} occurred:\n", bullets.len());
    for bullet in bullets {
        text.push_str("\t* ");
        text.push_str(&bullet.message);
        text.push('\n');
    }
    text.push('\n');
    text
}

/// Logs the outcome and returns it to the part that asked (agent.md 8.3).
fn report(ended: JoinOutcome, cx: &mut Cx<'_>) {
    let (said, failed) =
        if ended.purpose.is_quiet() { (Level::Debug, Level::Debug) } else { (Level::Info, Level::Warn) };
    match &ended.result {
        Ok(0) => {}
        Ok(count) => cx.log(said, "agent", &format!("joined: {count} nodes")),
        Err(why) => cx.log(failed, "agent", &format!("error joining: {why}")),
    }
    cx.emit(Effect::JoinEnded(ended));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(text: &str) -> SocketAddr {
        text.parse().expect("the address is valid")
    }

    #[test]
    fn join_errors_are_listed_in_target_order() {
        let attempt = |text: &str, found| Attempt { text: text.into(), found };
        let join = Join {
            purpose: JoinPurpose::Start,
            replay: false,
            to_look_up: VecDeque::new(),
            lookups: 0,
            live_before: 0,
            targets: vec![
                attempt("127.0.0.9", Ok(vec![addr("127.0.0.9:7946")])),
                attempt("nobody", Err("lookup nobody: no such host".to_owned())),
                attempt("three", Ok(vec![addr("10.0.0.3:1")])),
                attempt("two", Ok(vec![addr("10.0.0.1:1"), addr("10.0.0.2:1")])),
                attempt("some", Ok(vec![addr("10.0.0.4:1"), addr("10.0.0.5:1")])),
            ],
        };
        let refused = || ExchangeError::Connect("connection refused".to_owned());
        let failures = [
            (addr("127.0.0.9:7946"), refused()),
            (addr("10.0.0.1:1"), ExchangeError::ConnectTimedOut),
            (addr("10.0.0.2:1"), ExchangeError::TimedOut),
            (addr("10.0.0.5:1"), ExchangeError::Closed),
        ];
        let (reached, bullets) = join.outcome(&failures);
        assert_eq!(reached, [Text::from("three"), Text::from("some")]);
        assert_eq!(
            error_list(&bullets),
            "5 errors occurred:\n\
             \t* Failed to join 127.0.0.9: dial tcp 127.0.0.9:7946: connect: connection refused\n\
             \t* Failed to resolve nobody: lookup nobody: no such host\n\
             \t* Failed to join 10.0.0.1: dial tcp 10.0.0.1:1: i/o timeout\n\
             \t* Failed to join 10.0.0.2: read tcp 10.0.0.2:1: i/o timeout\n\
             \t* Failed to join 10.0.0.5: the peer closed the connection without an answer \
             (check that its label and encryption key match)\n\n"
        );
    }

    #[test]
    fn one_error_is_singular() {
        assert_eq!(
            error_list(&[JoinFailure {
                kind: JoinFailureKind::Resolve("x".into()),
                message: "x".to_owned()
            }]),
            "1 error occurred:\n\t* x\n\n"
        );
    }
}
