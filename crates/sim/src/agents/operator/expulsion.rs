//! The procedure that replaces a compromised key. The stolen host's agent keeps running and asking for keys, and others restart.

use super::{Operator, Planted, Rule, Verdict};
use crate::agents::plan::Operation;
use crate::network::HostId;
use villein_core::crypto::Key;
use villein_core::time::Duration;
use villein_rpc::expel::{Expel, Expelled};
use villein_rpc::{Request, Text, request};

const LEADER_EXPELLED: &str = "the store's leader was expelled";
const ENDED_IN_RECOVERY: &str = "an expulsion ended in a recovery";

/// The results that a campaign must reach.
pub(super) const RESULTS: [&str; 2] = [LEADER_EXPELLED, ENDED_IN_RECOVERY];

/// Time in which the others declare a host failed that cannot read them.
const FAILURE: Duration = Duration::from_secs(20);
/// The same for an agent that has restarted and has reached no member since.
const ALONE: Duration = Duration::from_mins(5);

fn body(key: &Key) -> request::Key {
    request::Key { key: key.to_base64().as_str().into() }
}

impl Operator<'_> {
    pub(super) fn expel(&mut self, all: &[HostId]) -> Verdict {
        let thief = self.steal(all)?;
        let (name, key) = (self.name(thief).to_owned(), self.new_key());
        let list = self.newest_list().expect("the cluster has a store");
        let has_quorum = list.has_quorum(|seat| *seat.name != *name.as_bytes());
        self.hosts.retain(|host| *host != thief);
        let backup = if has_quorum { None } else { Some(self.export(self.hosts[0])?) };
        self.steady_leader =
            self.hosts.iter().copied().find(|host| has_quorum && self.world.hosts[host.index()].runs_duty());
        self.is_excused = self.steady_leader.is_none();
        if self.planted == Some(Planted::NewKeyByRotation) {
            self.call_all(&[(self.hosts[0], Request::InstallKey(body(&key)))])?;
            self.check_thief(thief, &key)?;
        }
        for step in ["seal", "install", "use", "finish"] {
            let names = vec![name.as_str().into()];
            let request = Expel {
                step: step.into(),
                names,
                key: body(&key).key,
                is_confirmed: !has_quorum,
                ..Expel::default()
            };
            for host in self.shuffled() {
                let reply = self.take_step(host, &request)?;
                if step == "seal" && reply.needs_recovery == has_quorum {
                    return Err((
                        Rule::WarningIsNeeded,
                        format!("{reply:?} with the voters {:?}", list.seats),
                    ));
                }
                self.disturb(thief, has_quorum)?;
                self.check_thief(thief, &key)?;
            }
        }
        for host in self.hosts.clone() {
            self.provision_mut(host).key = Some(key.clone());
        }
        self.key = Some(key.clone());
        self.pass(FAILURE)?;
        self.check_result(thief, &key, has_quorum)?;
        self.take_down(thief, Operation::PowerLoss(Duration::ZERO));
        if let Some(backup) = backup {
            self.world.count(ENDED_IN_RECOVERY.to_owned());
            self.recover(self.hosts[0])?;
            self.import(&backup)?;
        }
        if let [last] = self.hosts[..]
            && self.world.hosts[last.index()].agent.node().awaits(name.as_bytes())
        {
            self.pass(ALONE)?;
        }
        // It counts as alive for a while if it has announced a restart.
        self.await_failure(&name)?;
        self.forget(thief)?;
        self.await_voters()?;
        self.steady_leader = None;
        Ok(())
    }

    /// Chooses the stolen host, which may have all hosts use a key of its own.
    fn steal(&mut self, all: &[HostId]) -> Verdict<HostId> {
        self.await_voters()?;
        let leader = self.voters()?.leader;
        let leader = all.iter().copied().find(|host| *leader == *self.name(*host).as_bytes());
        let thief = leader.filter(|_| self.rng.below(2) == 0).unwrap_or(all[0]);
        if leader == Some(thief) {
            self.world.count(LEADER_EXPELLED.to_owned());
        }
        if self.rng.below(2) == 0 {
            let own = body(&self.new_key());
            self.call_all(&[(thief, Request::InstallKey(own.clone()))])?;
            self.call_all(&[(thief, Request::UseKey(own))])?;
        }
        self.pass(Duration::from_secs(1))?;
        Ok(thief)
    }

    fn new_key(&mut self) -> Key {
        Key::from_bytes(&self.rng.seed()).expect("32 bytes are a key")
    }

    /// Repeats a step until it succeeds, as an operator would after a message.
    fn take_step(&mut self, host: HostId, request: &Expel) -> Verdict<Expelled> {
        let mut last = Expelled::default();
        self.wait(|this| {
            let reply = this.call::<Expelled>(host, Request::Expel(request.clone()))?;
            last = reply.clone().unwrap_or_default();
            // Gossip may not have taken the removal of an earlier thief to this host.
            let is_gone = |name: &&Text| this.hosts.iter().all(|host| **name != this.name(*host));
            let removals =
                last.hosts.iter().filter(|(_, why)| why.to_string().contains("villein force-leave"));
            let gone: Vec<Text> = removals.map(|(name, _)| name).filter(is_gone).cloned().collect();
            for node in gone {
                this.call_all(&[(host, Request::ForceLeave(request::ForceLeave { node, prune: false }))])?;
            }
            Ok((!last.is_done).then(|| format!("{request:?} on {} ends with {reply:?}", this.name(host))))
        })?;
        Ok(last)
    }

    /// What may happen between two steps.
    fn disturb(&mut self, thief: HostId, has_quorum: bool) -> Verdict {
        let host = self.shuffled()[0];
        match self.rng.below(6) {
            0 => self.operate(host, Operation::Restart(Duration::ZERO)),
            1 => self.operate(thief, Operation::Restart(Duration::ZERO)),
            2 => _ = self.world.send_plain(thief, &Request::ListKeys),
            3 => {
                let own = body(&self.new_key());
                self.world.send_plain(thief, &Request::InstallKey(own));
            }
            // Without a quorum, the stolen host could acknowledge a write that no other has.
            4 if has_quorum => self.write()?,
            _ => {}
        }
        let pause = self.rng.duration_below(Duration::from_secs(2));
        self.pass(pause)
    }

    fn keys_of(&self, host: HostId) -> &[Key] {
        self.world.hosts[host.index()].agent.node().keyring().map_or(&[], |keyring| keyring.keys())
    }

    fn check_thief(&self, thief: HostId, key: &Key) -> Verdict {
        let text = key.to_base64();
        let has_key = |body: &Vec<u8>| body.windows(text.len()).any(|part| part == text.as_bytes());
        if self.keys_of(thief).contains(key) || self.world.env.replies.values().flatten().any(has_key) {
            return Err((Rule::ThiefIsExpelled, format!("{} has learned the new key", self.name(thief))));
        }
        Ok(())
    }

    fn check_result(&self, thief: HostId, key: &Key, has_quorum: bool) -> Verdict {
        self.check_thief(thief, key)?;
        if let Some(host) = self.hosts.iter().find(|host| self.keys_of(**host) != std::slice::from_ref(key)) {
            return Err((
                Rule::ThiefIsExpelled,
                format!("{} has other keys than the new one", self.name(*host)),
            ));
        }
        let seats = self.newest_list().map_or_default(|list| list.seats);
        if has_quorum && seats.iter().any(|seat| *seat.name == *self.name(thief).as_bytes()) {
            return Err((Rule::ThiefIsExpelled, format!("the stolen host has a seat: {seats:?}")));
        }
        Ok(())
    }
}
