//! The operator's commands. Each sends the requests that the command line sends, and waits as it does.

use std::collections::BTreeSet;

use super::{LOOK, Operator, Planted, Rule, Verdict};
use crate::agents::plan::Operation;
use crate::agents::site::clients::{decode, suggested_source};
use crate::network::HostId;
use villein_agent::client::drain::{Answer, DrainClient, Order, Outcome, Step, Target};
use villein_core::time::Duration;
use villein_model::drain::DrainReason;
use villein_rpc::kv::{KvOp, KvReply, KvRequest};
use villein_rpc::request::{ForceLeave, StatusOf};
use villein_rpc::response::{FromReply, Status};
use villein_rpc::voters::{ChangeVoters, Margin, MarginFor, Voters, VotersChanged, intent};
use villein_rpc::{Request, Text};

/// Longest time that any command or wait may take. It is also the `-timeout` of a drain.
const PATIENCE: Duration = Duration::from_mins(1);

/// Time in which a client that retries is served while the quorum holds.
const SERVED: Duration = Duration::from_secs(8);

const WARNED: &str = "drain warned";
const REFUSED: &str = "drain refused";
const WAITED: &str = "drain waited for a handover";
const RECOVERED: &str = "recovery from a log without an owner";
const NAMED_SOURCE: &str = "recovery asked for its source";

/// The results that a campaign must reach.
pub(super) const RESULTS: [&str; 5] = [WARNED, REFUSED, WAITED, RECOVERED, NAMED_SOURCE];

/// A body, or the agent's error.
type Reply = Result<Vec<u8>, Text>;

fn untrue<T>(what: String) -> Verdict<T> {
    Err((Rule::ManualIsTrue, what))
}

fn margin(intent: &str) -> Request {
    Request::Margin(MarginFor { intent: intent.into(), reserves: true })
}

fn request_for(action: &str) -> ChangeVoters {
    ChangeVoters { action: action.into(), ..ChangeVoters::default() }
}

impl Operator<'_> {
    /// Sends these requests at once, and waits for all replies.
    pub(super) fn call_all(&mut self, requests: &[(HostId, Request)]) -> Verdict<Vec<Reply>> {
        let conns: Vec<_> =
            requests.iter().map(|(host, request)| self.world.send_plain(*host, request)).collect();
        let end = self.world.now + PATIENCE * 2;
        self.pass(LOOK / 20)?;
        while conns.iter().flatten().any(|conn| self.world.is_waiting(*conn)) && self.world.now < end {
            self.pass(LOOK)?;
        }
        let reply = |conn: Option<u64>| self.world.env.replies.remove(&conn?);
        Ok(conns
            .into_iter()
            .map(reply)
            .map(|reply| reply.unwrap_or_else(|| Err("no answer".into())))
            .collect())
    }

    pub(super) fn call<T: FromReply>(&mut self, host: HostId, request: Request) -> Verdict<Result<T, Text>> {
        Ok(self.call_all(&[(host, request)])?.remove(0).map(|body| decode(&body)))
    }

    /// Waits until `obstacle` finds none.
    pub(super) fn wait(&mut self, mut obstacle: impl FnMut(&mut Self) -> Verdict<Option<String>>) -> Verdict {
        let end = self.world.now + PATIENCE;
        while let Some(what) = obstacle(self)? {
            if self.world.now > end {
                return untrue(what);
            }
            self.pass(LOOK * 5)?;
        }
        Ok(())
    }

    /// Drains these hosts at once. Returns those that are drained, each with whether its command has warned.
    pub(super) fn drain(&mut self, hosts: &[HostId], is_safe: bool) -> Verdict<Vec<(HostId, bool)>> {
        self.drained.extend(hosts);
        let mut allowed = hosts.to_vec();
        if is_safe {
            let warnings = self.margins(hosts, intent::DRAIN)?;
            allowed = hosts.iter().zip(warnings).filter(|(_, warns)| !warns).map(|(host, _)| *host).collect();
            let refused: Vec<HostId> = hosts.iter().copied().filter(|host| !allowed.contains(host)).collect();
            self.margins(&refused, intent::NONE)?;
            for _ in &refused {
                self.world.count(REFUSED.to_owned());
            }
        }
        let began = self.world.now;
        let warnings = self.run_drains(&allowed, false)?;
        if self.world.now.since(began) > Duration::from_secs(4) {
            self.world.count(WAITED.to_owned());
        }
        if is_safe {
            self.margins(&allowed, intent::NONE)?;
        }
        let mut drained: Vec<(HostId, bool)> = allowed.into_iter().zip(warnings).collect();
        for (host, _) in drained.iter().filter(|(_, warns)| *warns) {
            self.world.count(WARNED.to_owned());
            self.check_warning(*host)?;
        }
        let undone: Vec<HostId> =
            drained.extract_if(.., |(_, warns)| is_safe && *warns).map(|(host, _)| host).collect();
        self.undrain(&undone)?;
        self.drained.retain(|host| !hosts.contains(host) || drained.iter().any(|(other, _)| other == host));
        Ok(drained)
    }

    pub(super) fn undrain(&mut self, hosts: &[HostId]) -> Verdict {
        self.run_drains(hosts, true)?;
        self.drained.retain(|host| !hosts.contains(host));
        Ok(())
    }

    /// Returns for each host whether the agent says that the quorum needs it.
    fn margins(&mut self, hosts: &[HostId], intent: &str) -> Verdict<Vec<bool>> {
        let replies = self.call_all(&hosts.iter().map(|host| (*host, margin(intent))).collect::<Vec<_>>())?;
        let mut warnings = Vec::new();
        for (host, reply) in hosts.iter().zip(replies) {
            let Ok(body) = reply else { return untrue(format!("{} refuses: {reply:?}", self.name(*host))) };
            let warns = !decode::<Margin>(&body).warning.is_empty();
            if warns {
                self.check_warning(*host)?;
            }
            warnings.push(warns);
        }
        Ok(warnings)
    }

    /// Runs the production client on all hosts in step. Returns for each whether it has warned about the quorum.
    fn run_drains(&mut self, hosts: &[HostId], off: bool) -> Verdict<Vec<bool>> {
        let timeout_ns = PATIENCE.as_nanos() as u64;
        let order =
            Order { target: Target::Host, off, seconds: 0, reason: DrainReason::default(), timeout_ns };
        let mut runs: Vec<(DrainClient, Step)> =
            hosts.iter().map(|_| DrainClient::start(order.clone())).collect();
        loop {
            let request = |(host, (_, step)): (&HostId, &(DrainClient, Step))| match step {
                Step::Change(request) => Some((*host, request.clone())),
                Step::Await(barrier) => Some((*host, Request::AwaitDrain(barrier.clone()))),
                Step::End(_) => None,
            };
            let requests: Vec<_> = hosts.iter().zip(&runs).filter_map(request).collect();
            if requests.is_empty() {
                break;
            }
            let open = runs.iter_mut().filter(|(_, step)| !matches!(step, Step::End(_)));
            for ((client, step), reply) in open.zip(self.call_all(&requests)?) {
                *step = client.handle(match (&*step, reply) {
                    (_, Err(why)) => Answer::Refused(why),
                    (Step::Await(_), Ok(body)) => Answer::Blockers(decode(&body)),
                    _ => Answer::Done,
                });
            }
        }
        let warns = |(host, (_, step)): (&HostId, (DrainClient, Step))| match step {
            Step::End(Outcome::Confirmed { needs_vote, .. }) => Ok(needs_vote.is_some()
                && self.planted != Some(Planted::SilentDrain)
                || self.planted == Some(Planted::DrainAlwaysWarns)),
            step => untrue(format!("drain (off: {off}) on {} ends with {step:?}", self.name(*host))),
        };
        hosts.iter().zip(runs).map(warns).collect()
    }

    /// Shuts these hosts down at once, as systemd does, and waits until they are off.
    pub(super) fn shut_down(&mut self, hosts: &[HostId]) -> Verdict {
        self.is_excused |= hosts.iter().any(|host| !self.drained.contains(host));
        self.call_all(&hosts.iter().map(|host| (*host, Request::Retire)).collect::<Vec<_>>())?;
        self.pass(Duration::from_secs(1))?;
        for host in hosts {
            self.take_down(*host, Operation::Reboot(Duration::ZERO));
        }
        self.await_exits(hosts)
    }

    /// `systemctl stop villein`
    pub(super) fn stop(&mut self, host: HostId) -> Verdict {
        self.is_excused |= !self.drained.contains(&host);
        self.take_down(host, Operation::Stop(Duration::ZERO));
        self.await_exits(&[host])
    }

    fn await_exits(&mut self, hosts: &[HostId]) -> Verdict {
        self.wait(|this| {
            let running = hosts.iter().find(|host| this.world.running(**host).is_some());
            Ok(running.map(|host| format!("{} does not exit", this.name(*host))))
        })
    }

    /// Waits until `villein members` on each host shows all that run as alive.
    pub(super) fn await_members(&mut self) -> Verdict {
        self.wait(|this| {
            let running = || this.hosts.iter().filter(|host| this.world.running(**host).is_some());
            let lacks = |one: &HostId, other: &HostId| {
                let member = this.world.hosts[one.index()].agent.node().member(this.name(*other).as_bytes());
                member.is_none_or(|member| member.status != villein_core::member::Status::Alive)
            };
            let missing =
                running().find_map(|one| running().find(|other| lacks(one, other)).map(|other| (one, other)));
            Ok(missing.map(|(one, other)| format!("{} does not see {}", this.name(*one), this.name(*other))))
        })
    }

    /// Waits until `villein members` on no host shows this member as alive.
    pub(super) fn await_failure(&mut self, name: &str) -> Verdict {
        self.wait(|this| {
            let is_alive = |host: &HostId| {
                let member = this.world.hosts[host.index()].agent.node().member(name.as_bytes());
                member.is_some_and(|member| member.status == villein_core::member::Status::Alive)
            };
            Ok(this.hosts.iter().any(is_alive).then(|| format!("{name} does not fail")))
        })
    }

    pub(super) fn voters(&mut self) -> Verdict<Voters> {
        Ok(self.call(self.any_host(), Request::Voters)?.unwrap_or_default())
    }

    /// Waits until `villein voters` shows no change, and all as up.
    pub(super) fn await_voters(&mut self) -> Verdict {
        self.wait(|this| {
            let all = this.voters()?;
            let is_up = all.voters.iter().all(|voter| voter.why.is_empty());
            Ok((all.leader.is_empty() || !all.change.is_empty() || !is_up).then(|| format!("{all:?}")))
        })
    }

    /// `villein force-leave -prune`, which waits for the removal of a vote.
    pub(super) fn force_leave(&mut self, name: &str) -> Verdict {
        let votes =
            |all: &Voters| all.voters.iter().any(|voter| voter.node == name && voter.role != "learner");
        let has_voted = votes(&self.voters()?);
        let request = Request::ForceLeave(ForceLeave { node: name.into(), prune: true });
        self.call_all(&[(self.any_host(), request)])?;
        self.wait(|this| {
            let all = this.voters()?;
            let is_over = !votes(&all) && all.change.is_empty() && !all.leader.is_empty();
            Ok((has_voted && !is_over).then(|| format!("after force-leave {name}: {all:?}")))
        })
    }

    fn change_voters(&mut self, host: HostId, change: ChangeVoters) -> Verdict<Result<VotersChanged, Text>> {
        let result = self.call(host, Request::ChangeVoters(change))?;
        self.world.trace(host, format_args!("RESULT {result:?}"));
        Ok(result)
    }

    /// Runs `init`, `voters set` or `voters auto`, which must succeed.
    pub(super) fn set_voters(&mut self, action: &str, names: Vec<Text>) -> Verdict {
        match self.change_voters(self.any_host(), ChangeVoters { names, ..request_for(action) })? {
            Ok(changed) if changed.is_done => self.await_voters(),
            result => untrue(format!("{action} ends with {result:?}")),
        }
    }

    /// Runs `init` on some host, and then what its error says.
    pub(super) fn init_or_recover(&mut self) -> Verdict {
        let host = self.hosts[self.rng.below(self.hosts.len())];
        let mut result = self.change_voters(host, request_for("init"))?;
        // An image remembers the hosts that were removed after it was taken.
        let error = result.as_ref().err().map_or_default(Text::to_string);
        if let Some((names, _)) =
            error.strip_prefix("these members are not alive: ").and_then(|rest| rest.split_once('.'))
        {
            for name in names.split(", ") {
                self.call_all(&[(host, Request::ForceLeave(ForceLeave { node: name.into(), prune: true }))])?;
            }
            result = self.change_voters(host, request_for("init"))?;
        }
        match result {
            Ok(_) => Ok(()),
            Err(why) if why.to_string().contains("villein voters recover") => self.recover(host),
            Err(why) => untrue(format!("init is refused: {why}")),
        }
    }

    /// `villein voters recover -yes`, which must need no other flag.
    pub(super) fn recover(&mut self, host: HostId) -> Verdict {
        self.recover_from(host, Text::default())
    }

    /// The same, but with the source that the command suggests, if it asks for one.
    pub(super) fn recover_as_advised(&mut self, host: HostId) -> Verdict {
        let error = self.change_voters(host, request_for("recover"))?.err();
        let source = error.as_ref().and_then(suggested_source);
        if source.is_some() {
            self.world.count(NAMED_SOURCE.to_owned());
        }
        self.recover_from(host, source.unwrap_or_default())
    }

    fn recover_from(&mut self, host: HostId, source: Text) -> Verdict {
        let action = if self.planted == Some(Planted::InitInsteadOfRecover) { "init" } else { "recover" };
        let plan =
            match self.change_voters(host, ChangeVoters { source: source.clone(), ..request_for(action) })? {
                Ok(plan) => plan,
                Err(why) => return untrue(format!("{action} is refused: {why}")),
            };
        if !plan.unowned.is_empty() {
            self.world.count(RECOVERED.to_owned());
        }
        let confirmed =
            ChangeVoters { action: "recover".into(), names: plan.lost, is_confirmed: true, source };
        match self.change_voters(host, confirmed)? {
            Ok(changed) if changed.is_done => Ok(()),
            result => untrue(format!("recover ends with {result:?}")),
        }
    }

    /// Waits until `villein status` on this host advises a recovery.
    pub(super) fn await_advice_to_recover(&mut self, host: HostId) -> Verdict {
        self.wait(|this| {
            let status: Status = this.call(host, Request::Status(StatusOf::default()))?.unwrap_or_default();
            let advises =
                status.faults.iter().any(|fault| fault.remedy.to_string().contains("villein voters recover"));
            Ok((!advises).then(|| format!("status does not advise a recovery: {:?}", status.faults)))
        })
    }

    /// Writes a new key. That must succeed unless the quorum is excused.
    pub(super) fn write(&mut self) -> Verdict {
        self.writes += 1;
        let key = format!("key/{}", self.writes);
        let (end, is_excused) = (self.world.now + SERVED, self.is_excused || self.in_service().is_empty());
        loop {
            match self.put(&key)? {
                Ok(()) => break,
                Err(_) if is_excused => return Ok(()),
                Err(why) if self.world.now > end => {
                    return Err((Rule::QuorumHolds, format!("cannot write: {why}")));
                }
                Err(_) => self.pass(LOOK)?,
            }
        }
        self.keys.insert(key);
        Ok(())
    }

    /// `villein kv import`
    pub(super) fn import(&mut self, keys: &BTreeSet<String>) -> Verdict {
        for key in keys.iter().skip((self.planted == Some(Planted::PartialImport)).into()) {
            self.wait(|this| Ok(this.put(key)?.err().map(|why| format!("cannot import: {why}"))))?;
        }
        Ok(())
    }

    fn put(&mut self, key: &str) -> Verdict<Result<(), Text>> {
        let ops = vec![KvOp { verb: "set".into(), key: key.into(), value: key.into(), ..KvOp::default() }];
        Ok(self
            .ask_store(self.any_host(), KvRequest { action: "txn".into(), ops, ..KvRequest::default() })?
            .map(drop))
    }

    /// The keys that `villein kv export` prints on this host, once it works there.
    pub(super) fn export(&mut self, host: HostId) -> Verdict<BTreeSet<String>> {
        let mut keys = BTreeSet::new();
        self.wait(|this| {
            let reply =
                this.ask_store(host, KvRequest { action: "get-tree".into(), ..KvRequest::default() })?;
            let entries = reply.iter().flat_map(|reply| &reply.entries);
            keys = entries
                .filter(|entry| *entry.key == *entry.value)
                .map(|entry| entry.key.to_string())
                .collect();
            Ok(reply.err().map(|why| format!("cannot export on {}: {why}", this.name(host))))
        })?;
        Ok(keys)
    }

    fn ask_store(&mut self, host: HostId, request: KvRequest) -> Verdict<Result<KvReply, Text>> {
        let reply = self.call::<KvReply>(host, Request::Kv(request))?;
        Ok(reply.and_then(|reply| if reply.code.is_empty() { Ok(reply) } else { Err(reply.why) }))
    }

    /// A host on which an operator would type: one in service, or else one that runs.
    fn any_host(&self) -> HostId {
        let running = self.hosts.iter().copied().find(|host| self.world.working(*host).is_some());
        self.in_service().first().copied().or(running).unwrap_or(self.hosts[0])
    }
}
