//! The handler of `problem`: whether it can deliver a message, and what that message claims.

use super::SiteWorld;
use super::twins::POOL;
use crate::agents::plan::name;
use crate::agents::planted::Fault;
use crate::network::HostId;
use serde_json::Value;
use villein_core::time::{Duration, Instant};

/// Time after which [`Fault::FalseRepair`] forgets a failed host.
const FORGOTTEN: Duration = Duration::from_secs(65);

/// A message that an agent has given to its handler, whether that has succeeded or not.
pub(in crate::agents) struct Notification {
    pub(in crate::agents) sender: HostId,
    pub(in crate::agents) sent: Instant,
    pub(in crate::agents) says_partitioned: bool,
    pub(in crate::agents) claims: Vec<Claim>,
    pub(in crate::agents) text: String,
}

/// What an alert says about the world. Names of services are in lower case.
#[derive(Clone, Debug)]
pub(in crate::agents) enum Claim {
    HostFailed(HostId),
    HostRepaired(HostId),
    ServiceDown(String),
    ServiceRepaired(String),
    NoLeader,
    QuorumLost,
}

impl SiteWorld<'_> {
    /// Runs the handler with this input, and returns whether it succeeds.
    pub(super) fn run_problem_handler(&mut self, id: HostId, input: &str) -> bool {
        // In a quarter of the worlds, the receiver is on another network, which an isolated host still reaches.
        let needs_network = self.env.plan.seed.rng("receiver").below(4) > 0;
        let is_cut_off = needs_network && self.env.truth.isolation_at(id, self.now).is_some();
        let succeeds = !is_cut_off && self.now >= self.hosts[id.index()].hangs_until;
        if is_cut_off {
            self.count("messages that an isolated host could not send".to_owned());
        }

        // An agent in Serf's dialect cannot survey the others.
        if self.hosts[id.index()].role.speaks_serf {
            return succeeds;
        }

        if !succeeds {
            self.env.truth.delivery_failed_at = Some(self.now);
        } else if !self.has(Fault::MuteHandler) {
            self.env.truth.alerts.on_message(input);
        }

        let mut notification = self.read_notification(id, input);
        self.falsify(&mut notification);
        self.env.truth.notifications.push(notification);
        succeeds
    }

    fn read_notification(&self, sender: HostId, input: &str) -> Notification {
        let message: Value = serde_json::from_str(input).expect("the agent writes JSON");
        let alerts = message["alerts"].as_array().expect("a message has alerts");
        Notification {
            sender,
            sent: self.now,
            says_partitioned: message["partitioned"].as_bool().expect("a message has this field"),
            claims: alerts.iter().filter_map(|alert| self.read_claim(alert)).collect(),
            text: message["text"].as_str().expect("a message has a text").to_owned(),
        }
    }

    fn read_claim(&self, alert: &Value) -> Option<Claim> {
        let named = alert["host"].as_str().unwrap_or_default();
        let host = self.hosts.iter().map(|host| host.id).find(|id| name(*id) == named);
        let service = alert["subject"].as_str()?.to_lowercase();

        match (alert["code"].as_str()?, alert["end"].as_str()) {
            _ if service == POOL => None,
            ("host-failed", None) => host.map(Claim::HostFailed),
            ("host-failed", Some("repaired")) => host.map(Claim::HostRepaired),
            ("service-down" | "service-vanished" | "service-missing", None) => {
                Some(Claim::ServiceDown(service))
            }
            ("service-down" | "service-vanished" | "service-missing", Some("repaired")) => {
                Some(Claim::ServiceRepaired(service))
            }
            ("duty-no-leader", None) => Some(Claim::NoLeader),
            ("quorum-lost", None) => Some(Claim::QuorumLost),
            _ => None,
        }
    }

    /// Turns a message into what an agent with the planted fault would send, now or later.
    fn falsify(&self, notification: &mut Notification) {
        let sender = notification.sender;
        match self.env.plan.planted {
            Some(Fault::ConcealedPartition) => notification.says_partitioned = false,
            Some(Fault::UnreviewedAlerts) => {
                let Some(isolation) = self.env.truth.isolation_at(sender, self.now) else { return };
                let others = self.hosts.iter().map(|host| host.id).filter(|id| *id != sender);
                notification.claims.extend(others.map(Claim::HostFailed));
                notification.sent = isolation.end + Duration::from_secs(2);
                notification.says_partitioned = false;
            }
            Some(Fault::FalseRepair) => {
                let repair = |claim: &Claim| match claim {
                    Claim::HostFailed(host) => Some(Claim::HostRepaired(*host)),
                    _ => None,
                };
                notification.claims = notification.claims.iter().filter_map(repair).collect();
                notification.sent = self.now + FORGOTTEN;
            }
            _ => {}
        }
    }
}
