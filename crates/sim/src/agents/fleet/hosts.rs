//! The hosts of a fleet, its network, and the commands that its trials run.

use crate::agents::plan::{FIRST_STEP, Plan, Role, Service, Store, VOTERS, name};
use crate::agents::site::clients::decode;
use crate::agents::site::keys::{SETTING_FILE, SETTING_TEMPLATE};
use crate::agents::site::machine::{DUTY, KEYRING_FILE};
use crate::agents::site::{Event, SiteHost, SiteWorld};
use crate::network::{HostId, Latency, Network};
use crate::seed::Seed;
use serde_json::json;
use villein_core::time::{Duration, Instant};
use villein_rpc::Request;
use villein_rpc::kv::{KvOp, KvReply, KvRequest};
use villein_rpc::voters::Voters;

const ZONES: usize = 3;
const BETWEEN_ZONES: Latency = Latency { base: Duration::from_millis(40), ..Latency::WAN };
/// Of so many hosts, one has a slow link, and one a firewall that drops incoming TCP.
const GROUP: usize = 100;
const SLOW: usize = 7;
const FIREWALLED: usize = 8;
/// Pause between the first boots of two hosts.
const PROVISIONING: Duration = Duration::from_millis(5);
/// Time between two looks at the world, and the longest wait for anything.
const LOOK: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_secs(120);

pub(super) struct Fleet<'a> {
    pub(super) world: SiteWorld<'a>,
}

pub(super) fn plan(seed: &Seed, hosts: u32) -> Plan {
    let roles = vec![Role { services: vec![Service::Web], ..Role::default() }; hosts as usize];
    Plan { has_duty: true, store: Some(Store::Managed), ..Plan::new(seed.clone(), roles) }
}

pub(super) fn zone(host: HostId) -> usize {
    host.index() % ZONES
}

pub(super) fn is_firewalled(host: HostId) -> bool {
    host.index() % GROUP == FIREWALLED
}

pub(super) fn is_healthy(host: HostId) -> bool {
    ![SLOW, FIREWALLED].contains(&(host.index() % GROUP))
}

pub(super) fn put(key: &str, value: &str) -> Request {
    let ops = vec![KvOp { verb: "set".into(), key: key.into(), value: value.into(), ..KvOp::default() }];
    Request::Kv(KvRequest { action: "txn".into(), ops, ..KvRequest::default() })
}

/// One service is in the tag, and one in the catalog.
fn configure(host: &mut SiteHost) {
    let (id, port) = (host.id, Service::Web.port());
    host.settings = Some(json!({
        "keyring_file": KEYRING_FILE,
        "tags": {"zone": zone(id).to_string()},
        "services": [{"name": "web", "port": port}, {"name": "api", "id": "api-1", "port": port}],
        "duties": [{"name": DUTY, "run": DUTY}],
        "files": [{"path": SETTING_FILE, "template": SETTING_TEMPLATE.0, "at_least": 0}],
    }));
    host.is_firewalled = is_firewalled(id);
    if id.index() % GROUP == SLOW {
        host.slow_link_until = Instant::NEVER;
    }
}

impl<'a> Fleet<'a> {
    /// Founds the store on one host of each zone, and has all others join.
    pub(super) fn form(plan: &'a Plan, is_traced: bool) -> Result<Fleet<'a>, String> {
        let mut world = SiteWorld::without_boots(plan, is_traced);
        let way = |from, to| if from == to { Latency::LAN } else { BETWEEN_ZONES };
        let latencies: Vec<Vec<_>> =
            (0..ZONES).map(|from| (0..ZONES).map(|to| way(from, to)).collect()).collect();
        world.network = Network::with_zones(&plan.seed, &latencies);
        for index in 0..world.hosts.len() {
            let id = world.network.add(zone(world.id(index)));
            configure(&mut world.hosts[index]);
            let first = if id.0 < VOTERS { Instant::ORIGIN } else { FIRST_STEP };
            world.plan((first + PROVISIONING * id.0).since(world.now), Event::Start(id));
        }
        world.plan(FIRST_STEP.since(world.now) / 2, Event::Init);
        let mut fleet = Fleet { world };
        fleet.pass(FIRST_STEP.since(Instant::ORIGIN) + PROVISIONING * plan.roles.len() as u32);
        fleet.settle("none")?;
        Ok(fleet)
    }

    pub(super) fn ids(&self) -> impl DoubleEndedIterator<Item = HostId> + use<> {
        (0..self.world.hosts.len() as u32).map(HostId)
    }

    /// A healthy host of this zone that does not vote.
    pub(super) fn client(in_zone: usize) -> HostId {
        HostId(VOTERS + (in_zone % ZONES) as u32)
    }

    pub(super) fn pass(&mut self, time: Duration) {
        self.world.run_until(self.world.now + time);
    }

    pub(super) fn seconds_since(&self, then: Instant) -> f64 {
        self.world.now.since(then).as_secs_f64()
    }

    /// Waits until there is no obstacle, and otherwise returns the last one.
    pub(super) fn wait(
        &mut self,
        mut obstacle: impl FnMut(&mut Self) -> Option<String>,
    ) -> Result<(), String> {
        let end = self.world.now + PATIENCE;
        while let Some(what) = obstacle(self) {
            if self.world.now >= end {
                return Err(format!("after {PATIENCE:?}, {what}"));
            }
            self.pass(LOOK);
        }
        Ok(())
    }

    /// Waits until all hosts know each other, the duty runs, the voters are up, and the files have this value.
    pub(super) fn settle(&mut self, value: &str) -> Result<(), String> {
        self.wait(|fleet| {
            let (hosts, is_led) = (&fleet.world.hosts, fleet.duty_leader().is_some());
            let is_behind =
                |host: &&SiteHost| host.exit.is_some() || host.agent.node().live_nodes() != hosts.len();
            let behind = hosts.iter().find(is_behind).map(|host| format!("{} lacks members", name(host.id)));
            behind
                .or_else(|| fleet.outdated(value))
                .or((!is_led).then(|| "the duty has no leader".to_owned()))
        })?;
        self.wait(|fleet| {
            let voters: Voters = decode(&fleet.call(Fleet::client(0), &Request::Voters).ok()?);
            let up = voters.voters.iter().filter(|voter| voter.why.is_empty()).count();
            (up != VOTERS as usize || !voters.change.is_empty()).then(|| format!("the voters are {voters:?}"))
        })
    }

    pub(super) fn duty_leader(&self) -> Option<HostId> {
        self.world.hosts.iter().find(|host| host.runs_duty()).map(|host| host.id)
    }

    /// Counts the healthy hosts whose file lacks this value, if there are any.
    pub(super) fn outdated(&self, value: &str) -> Option<String> {
        let has_it =
            |host: &SiteHost| host.files.get(SETTING_FILE).is_some_and(|file| **file == *value.as_bytes());
        let count = self.world.hosts.iter().filter(|host| is_healthy(host.id) && !has_it(host)).count();
        (count > 0).then(|| format!("{count} files are outdated"))
    }

    pub(super) fn send(&mut self, host: HostId, request: &Request) -> u64 {
        self.world.send_plain(host, request).expect("commands run on hosts that are up")
    }

    /// The body or the error of a request, once it has ended.
    pub(super) fn reply(&mut self, conn: u64) -> Option<Result<Vec<u8>, String>> {
        self.world.env.replies.remove(&conn).map(|reply| reply.map_err(|why| why.to_string()))
    }

    pub(super) fn call(&mut self, host: HostId, request: &Request) -> Result<Vec<u8>, String> {
        let conn = self.send(host, request);
        self.wait(|fleet| fleet.world.is_waiting(conn).then(|| "the agent has not answered".to_owned()))?;
        self.reply(conn).ok_or("the agent has hung up")?
    }

    pub(super) fn write(&mut self, host: HostId, key: &str, value: &str) -> Result<(), String> {
        served(&self.call(host, &put(key, value))?)
    }
}

/// The error in a reply of the store.
pub(super) fn served(body: &[u8]) -> Result<(), String> {
    let reply: KvReply = decode(body);
    if reply.code.is_empty() { Ok(()) } else { Err(reply.why.to_string()) }
}
