//! Random registrations, moves, drains and restarts on one host, which the load balancer must see as a plain model has them.

use super::twins::{deregister_instance, drain_instance_on, native_instances};
use super::*;
use std::collections::{BTreeMap, BTreeSet};
use villein_core::rng::Rng;

const IDS: [&str; 4] = ["a", "b", "c", "d"];
const PORTS: [u16; 3] = [90, 91, 92];

type Id = &'static str;

#[derive(Clone, Copy, Debug)]
enum Operation {
    Register(Id, u16),
    /// Through the Consul API.
    DeregisterOne(Id),
    /// With `villein deregister`.
    Deregister(Id),
    Drain(Id),
    Undrain(Id),
    BeginMaintenance(Id),
    EndMaintenance(Id),
    Restart,
}

#[derive(Debug, Default)]
struct Model {
    /// The IDs and ports of the registrations. The last one to arrive at its port is last.
    registrations: Vec<(Id, u16)>,
    /// The ID of the instance at each port.
    instances: BTreeMap<u16, Id>,
    /// The registrations whose drains cover their twins, and those whose maintenance does not.
    drained: BTreeSet<Id>,
    in_maintenance: BTreeSet<Id>,
    /// The rare cases that have come up.
    cases: BTreeSet<&'static str>,
}

impl Model {
    fn port_of(&self, id: Id) -> Option<u16> {
        self.registrations.iter().find(|(own, _)| *own == id).map(|(_, port)| *port)
    }

    /// The port of the instance that an operator means by this ID.
    fn meant(&self, id: Id) -> Option<u16> {
        self.port_of(id).or_else(|| self.instances.iter().find(|(_, own)| **own == id).map(|(port, _)| *port))
    }

    fn twins(&self, port: u16) -> Vec<Id> {
        self.registrations.iter().filter(|(_, own)| *own == port).map(|(id, _)| *id).collect()
    }

    fn is_drained(&self, port: u16) -> bool {
        self.twins(port).iter().any(|id| self.drained.contains(id))
    }

    fn serves(&self, id: Id, port: u16) -> bool {
        !self.is_drained(port) && !self.in_maintenance.contains(id)
    }

    fn apply(&mut self, operation: Operation) {
        match operation {
            Operation::Register(id, port) => self.register(id, port),
            Operation::DeregisterOne(id) => self.remove(id),
            Operation::Deregister(id) => match self.meant(id).filter(|port| self.instances[port] == id) {
                Some(port) => self.twins(port).into_iter().for_each(|twin| self.remove(twin)),
                None => self.remove(id),
            },
            Operation::Drain(id) if self.port_of(id).is_some() => drop(self.drained.insert(id)),
            Operation::Drain(id) => self.meant(id).into_iter().for_each(|port| self.drain_twins(port)),
            Operation::Undrain(id) => {
                for twin in self.meant(id).map_or_default(|port| self.twins(port)) {
                    self.drained.remove(twin);
                    self.in_maintenance.remove(twin);
                }
            }
            Operation::BeginMaintenance(id) => self.in_maintenance.extend(self.port_of(id).map(|_| id)),
            Operation::EndMaintenance(id) => {
                self.in_maintenance.remove(id);
                for twin in self.port_of(id).map_or_default(|port| self.twins(port)) {
                    self.drained.remove(twin);
                }
            }
            Operation::Restart if self.drained.is_empty() => {}
            Operation::Restart => drop(self.cases.insert("restart during a drain")),
        }

        // A drain absorbs the maintenance of the registration that has the ID of the instance.
        for (port, id) in self.instances.clone() {
            if self.is_drained(port) && self.in_maintenance.remove(id) {
                self.drained.insert(id);
            }
        }
    }

    fn register(&mut self, id: Id, port: u16) {
        if self.port_of(id) == Some(port) {
            return;
        }
        if self.drained.contains(id) && self.is_drained(port) {
            self.cases.insert("two drains meet");
        }
        self.take_out(id);

        let namesake = self.meant(id).filter(|other| *other != port);
        if let Some(other) = namesake {
            self.instances.insert(other, self.twins(other)[0]);
            self.cases.insert(if self.is_drained(other) {
                "drained twins lose their ID"
            } else {
                "twins lose their ID"
            });
        }
        self.registrations.push((id, port));
        self.instances.entry(port).or_insert(id);
    }

    fn remove(&mut self, id: Id) {
        let Some(port) = self.port_of(id) else { return };
        self.take_out(id);
        self.in_maintenance.remove(id);
        if self.drained.remove(id) && self.instances.contains_key(&port) {
            self.drain_twins(port);
            self.cases.insert("a drain passes to twins");
        }
    }

    fn take_out(&mut self, id: Id) {
        self.registrations.retain(|(own, _)| *own != id);
        self.instances.retain(|port, _| self.registrations.iter().any(|(_, own)| own == port));
    }

    fn drain_twins(&mut self, port: u16) {
        if !self.is_drained(port) {
            self.drained.extend(self.twins(port));
        }
    }

    /// One operation, or the two of a swap of ports.
    fn draw(&self, rng: &mut Rng) -> Vec<Operation> {
        let (id, other) = (IDS[rng.below(IDS.len())], IDS[rng.below(IDS.len())]);
        vec![match (rng.below(20), self.port_of(id).zip(self.port_of(other))) {
            (0..3, Some((port, other_port))) => {
                return vec![Operation::Register(id, other_port), Operation::Register(other, port)];
            }
            (0..9, _) => Operation::Register(id, PORTS[rng.below(PORTS.len())]),
            (9..11, _) => Operation::DeregisterOne(id),
            (11, _) => Operation::Deregister(id),
            (12..15, _) => Operation::Drain(id),
            (15..17, _) => Operation::Undrain(id),
            (17, _) => Operation::BeginMaintenance(id),
            (18, _) => Operation::EndMaintenance(id),
            _ => Operation::Restart,
        }]
    }
}

/// Performs an operation on the agent `at`. Returns the agent that runs on its host afterwards.
fn perform(cluster: &mut Cluster, at: usize, operation: Operation) -> usize {
    // The answer for an unknown ID is 404.
    let maintain = |cluster: &mut Cluster, id: Id, enable: bool| {
        Client::local(cluster, at).send(
            cluster,
            &format!("PUT /v1/agent/service/maintenance/{id}?enable={enable}"),
            "",
        );
        cluster.pass(SECOND);
    };
    match operation {
        Operation::Register(id, port) => {
            put(cluster, at, REGISTER, &json!({"Name": "app", "ID": id, "Port": port}).to_string());
        }
        Operation::DeregisterOne(id) => put(cluster, at, &format!("/v1/agent/service/deregister/{id}"), ""),
        Operation::Deregister(id) => deregister_instance(cluster, at, id),
        Operation::Drain(id) => drain_instance_on(cluster, at, id, false),
        Operation::Undrain(id) => drain_instance_on(cluster, at, id, true),
        Operation::BeginMaintenance(id) => maintain(cluster, id, true),
        Operation::EndMaintenance(id) => maintain(cluster, id, false),
        Operation::Restart => {
            cluster.give(at, Input::Signal(Signal::Terminate));
            wait_until(cluster, |cluster| cluster.hosts[at].exit);
            let next = start(cluster, S1, &config(S1), Some(at));
            cluster.pass(SECOND * 10);
            return next;
        }
    }
    at
}

/// The registrations in a response of the Consul API, as in `a:90`.
fn listed(cluster: &mut Cluster, target: &str) -> BTreeSet<String> {
    let body = get(cluster, LB, target).json();
    let services = body.as_array().expect("it is a list").iter().map(|entry| &entry["Service"]);
    services.map(|one| format!("{}:{}", one["ID"], one["Port"]).replace('"', "")).collect()
}

fn assert_agrees(cluster: &mut Cluster, model: &Model, history: &str) {
    let shown = |(id, port): &(Id, u16)| format!("{id}:{port}");
    let all = model.registrations.iter();
    assert_eq!(listed(cluster, "/v1/health/service/app"), all.clone().map(shown).collect(), "{history}");
    let serving = all.filter(|(id, port)| model.serves(id, *port));
    assert_eq!(listed(cluster, APP), serving.map(shown).collect(), "{history}");

    let seen = native_instances(cluster);
    let seen =
        seen.iter().map(|one| format!("{}:{} {}", one["id"], one["port"], one["state"]).replace('"', ""));
    let expected = model.instances.iter().map(|(port, id)| {
        let serves = model.twins(*port).into_iter().any(|twin| model.serves(twin, *port));
        format!("{id}:{port} {}", if serves { "well" } else { "drained" })
    });
    assert_eq!(seen.collect::<BTreeSet<_>>(), expected.collect(), "{history}");
}

/// Returns the rare cases that have come up.
fn run(seed: u8, steps: usize) -> BTreeSet<&'static str> {
    let (cluster, mut at) = (&mut site(), S1);
    let (mut model, mut rng) = (Model::default(), Rng::new([seed; 32]));
    let mut history = Vec::new();
    for _ in 0..steps {
        for operation in model.draw(&mut rng) {
            history.push(operation);
            at = perform(cluster, at, operation);
            model.apply(operation);
            assert_agrees(cluster, &model, &format!("seed {seed}: {history:?}"));
        }
    }
    model.cases
}

#[test]
fn random_registrations_agree_with_the_model() {
    assert!(run(0, 60).contains("twins lose their ID"));
}

#[test]
#[ignore = "slow"]
fn random_registrations_of_many_seeds_agree_with_the_model() {
    let cases: BTreeSet<_> = (1..=20).flat_map(|seed| run(seed, 100)).collect();
    assert_eq!(cases.len(), 5, "only these cases have come up: {cases:?}");
}
