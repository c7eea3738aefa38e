//! A snapshot of instances that is sorted by service and host, in steps.

use super::Step;
use std::collections::BTreeMap;
use std::sync::Arc;
use villein_model::service::{Instance, Provider, ServiceName};

#[derive(Debug)]
pub(crate) struct ByService {
    hosts: Vec<Arc<Provider>>,
    /// The number of hosts whose instances are in `groups`, and later in `rows`.
    visited: usize,
    groups: BTreeMap<ServiceName, Vec<Row>>,
    rows: Vec<Row>,
}

#[derive(Clone, Copy, Debug)]
struct Row {
    host: u32,
    position: u32,
}

impl ByService {
    /// The hosts must be sorted by name.
    pub(crate) fn new(hosts: Vec<Arc<Provider>>) -> ByService {
        ByService { hosts, visited: 0, groups: BTreeMap::new(), rows: Vec::new() }
    }

    /// Sorts the next backends that `includes` accepts. Returns whether all are sorted.
    pub(crate) fn prepare(&mut self, step: &mut Step, includes: impl Fn(Instance<'_>) -> bool) -> bool {
        let ByService { hosts, visited, groups, rows } = self;
        let is_complete = step.prepare(visited, hosts.len(), |host, step| {
            step.scan(2 * hosts[host].len());
            for (position, one) in hosts[host].positions().filter(|(_, one)| includes(*one)) {
                let row = Row { host: host as u32, position: position as u32 };
                groups.entry(ServiceName(one.service().0.to_owned())).or_default().push(row);
            }
        });

        if is_complete {
            rows.extend(std::mem::take(groups).into_values().flatten());
        }
        is_complete
    }

    /// The number of instances, once they are sorted.
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn get(&self, index: usize) -> Instance<'_> {
        let Row { host, position } = self.rows[index];
        self.hosts[host as usize].at(position as usize).expect("a provider never changes")
    }

    pub(crate) fn weight(&self) -> usize {
        self.hosts.iter().map(|host| size_of::<Arc<Provider>>() + host.len() * size_of::<Row>()).sum()
    }
}
