//! What a reload does to this host's duties, and to their floating addresses.
//!
//! A leader whose work changes gives the duty up, so the first standby takes over with its own addresses. An address is lost if
//! the host that leads in the end lacks it. Invariant: a standby whose addresses are unknown is taken to have them.

use super::findings::{Action, Findings, HarmKind, Kind};
use crate::cx::Cx;
use crate::features::duties::LeaseState;
use crate::view::View;
use std::net::IpAddr;
use villein_config::Dynamic;
use villein_config::entry::duty::DutyRule;
use villein_core::text::Text;
use villein_model::io::preflight::AddressObstacle;
use villein_model::presence::Presence;
use villein_rpc::response::{Duties, Duty};

/// The settings on both sides of a reload, and the duties of the cluster.
pub(super) struct Comparison<'a> {
    pub(super) proposed: &'a Dynamic,
    pub(super) current: &'a Dynamic,
    /// Empty unless [`needs_listing`] holds.
    pub(super) listed: &'a Duties,
    pub(super) view: View<'a>,
}

/// Whether the voters must say who leads and who waits.
pub(super) fn needs_listing(proposed: &Dynamic, current: &Dynamic) -> bool {
    proposed.duties != current.duties
}

impl Comparison<'_> {
    pub(super) fn evaluate(&self, obstacles: &[AddressObstacle], findings: &mut Findings, cx: &Cx<'_>) {
        for new in &self.proposed.duties {
            match named(self.current, &new.name) {
                Some(old) if old.work != new.work => self.evaluate_ending(old, Some(new), findings, cx),
                Some(old) if old != new => {
                    findings.change(Kind::Duty, &new.name.to_string(), Action::Changed, "without a restart");
                }
                Some(_) => continue,
                None => findings.change(Kind::Duty, &new.name.to_string(), Action::Added, ""),
            }

            let had = named(self.current, &new.name).map_or_default(ips);
            for ip in ips(new).into_iter().filter(|ip| !had.contains(ip)) {
                findings.change(
                    Kind::Address,
                    &ip.to_string(),
                    Action::Added,
                    &format!("to duty {}", new.name),
                );
                self.evaluate_conflict(&new.name, ip, findings, cx);
            }
            self.warn(new, findings, cx);
            self.evaluate_take_back(new, findings, cx);
        }

        for old in self.current.duties.iter().filter(|old| named(self.proposed, &old.name).is_none()) {
            self.evaluate_ending(old, None, findings, cx);
        }
        for obstacle in obstacles {
            self.evaluate_obstacle(obstacle, findings);
        }
    }

    /// Judges a duty whose guard ends, because it is removed or gets other work.
    fn evaluate_ending(&self, old: &DutyRule, new: Option<&DutyRule>, findings: &mut Findings, cx: &Cx<'_>) {
        let name = old.name.to_string();
        let is_leader = self.leads(&old.name);
        let standbys = self.listed(&old.name).map_or(&[][..], |duty| &duty.waiting);
        let successor = standbys
            .iter()
            .find(|host| is_leader && ***host != *cx.node.name() && Presence::of(host, cx.node).is_alive());

        let (action, note) = match (new, successor) {
            (Some(new), Some(host)) if new.take_back => {
                (Action::Moved, format!("to {host}, until this host takes it back"))
            }
            (Some(_), Some(host)) => (Action::Moved, format!("to {host}, because its work restarts")),
            (Some(_), None) if is_leader => (Action::Restarted, "on this host".to_owned()),
            (Some(_), None) => (Action::Changed, "this host does not run it now".to_owned()),
            (None, Some(host)) => (Action::Removed, format!("{host} takes over")),
            (None, None) if is_leader => (Action::Removed, "no other host can take over".to_owned()),
            (None, None) => (Action::Removed, String::new()),
        };
        findings.change(Kind::Duty, &name, action, &note);

        let kept = new.map_or_default(ips);
        for ip in ips(old) {
            let subject = ip.to_string();
            let heir = successor.filter(|host| self.has_address(&old.name, host, ip, cx));
            if !kept.contains(&ip) {
                findings.change(Kind::Address, &subject, Action::Removed, &format!("from duty {name}"));
            } else if let Some(host) = heir {
                findings.change(Kind::Address, &subject, Action::Moved, &format!("to {host}"));
            }

            let comes_back = successor.is_none() || new.is_some_and(|new| new.take_back);
            let why = match successor {
                _ if !is_leader || self.gives_to_other_duty(&old.name, ip) => continue,
                Some(host) if heir.is_none() => format!("{host} takes over {name}, and lacks it"),
                _ if kept.contains(&ip) || !comes_back => continue,
                Some(_) => format!("this host takes {name} back without it"),
                None => format!("no other host can take over {name}"),
            };
            findings.harm(
                HarmKind::AddressLost,
                &subject,
                format!("{ip} is in use, and would be on no host: {why}"),
            );
        }
    }

    /// Judges a standby that may now preempt the leader. The leader's priority is not known here.
    fn evaluate_take_back(&self, new: &DutyRule, findings: &mut Findings, cx: &Cx<'_>) {
        let old = named(self.current, &new.name);
        let gains_rank = old.is_none_or(|old| !old.take_back || old.priority < new.priority);
        if !new.take_back || !gains_rank || self.leads(&new.name) {
            return;
        }

        let Some(leader) = self.listed(&new.name).and_then(|duty| duty.holders.first()) else { return };
        let own: Vec<Text> = ips(new).iter().map(|ip| ip.to_string().into()).collect();
        for ip in self
            .addresses_of(&new.name, &leader.node, cx)
            .into_iter()
            .flatten()
            .filter(|ip| !own.contains(ip))
        {
            let why = format!("this host lacks it, and may take {} from {}", new.name, leader.node);
            findings.harm(
                HarmKind::AddressLost,
                &ip.to_string(),
                format!("{ip} is in use, and would be on no host: {why}"),
            );
        }
    }

    /// Finds other hosts that have a new address in a duty of another name, as after a typo in the name.
    fn evaluate_conflict(&self, duty: &Text, ip: IpAddr, findings: &mut Findings, cx: &Cx<'_>) {
        let subject = ip.to_string();
        let others = self.listed.leases.iter().filter(|other| other.name != *duty);
        let sets =
            others.flat_map(|other| self.view.features.duties.report().addresses(&other.name, cx.lists));
        for set in sets.filter(|set| set.ips.contains(&subject.as_str().into())) {
            if let Some(host) = set.hosts.iter().find(|host| ***host != *cx.node.name()) {
                let text = format!(
                    "{ip} would be on two hosts: {host} has it in the duty {}, and this host in {duty}",
                    set.duty
                );
                return findings.harm(HarmKind::AddressConflict, &subject, text);
            }
        }
    }

    /// Warns of what breaks nothing yet, or cannot be tried.
    fn warn(&self, new: &DutyRule, findings: &mut Findings, cx: &Cx<'_>) {
        let old = named(self.current, &new.name);
        if new.leader_check.is_some() && old.is_none_or(|old| old.leader_check != new.leader_check) {
            findings.warn(format!(
                "the leader_check of {} was not tried; if it fails, the leader gives the duty up",
                new.name
            ));
        }

        if old.is_some_and(|old| ips(old) == ips(new)) {
            return;
        }
        let own: Vec<Text> = ips(new).iter().map(|ip| ip.to_string().into()).collect();
        for set in self.view.features.duties.report().addresses(&new.name, cx.lists) {
            let Some(host) = set.hosts.iter().find(|host| ***host != *cx.node.name()) else { continue };
            for ip in set.ips.iter().filter(|ip| !own.contains(ip)) {
                findings.warn(format!(
                    "{host} has {ip} in {}, and this host would not: a failover to this host loses it",
                    new.name
                ));
            }
        }
    }

    fn evaluate_obstacle(&self, obstacle: &AddressObstacle, findings: &mut Findings) {
        let name = Text::from(&obstacle.duty[..]);
        let text = format!("this host could not hold the addresses of {name}: {}", obstacle.why);

        // A new duty waits while keepalived still has its address. That is how a migration hands over.
        let awaits_handover = obstacle.is_held_by_other && named(self.current, &name).is_none();
        if obstacle.was_blocked || awaits_handover {
            findings.warn(text);
        } else {
            findings.harm(HarmKind::AddressUnplaceable, &name.to_string(), text);
        }
    }

    fn leads(&self, duty: &Text) -> bool {
        matches!(self.view.features.duties.report().leases().get(duty), Some(LeaseState::Held(_)))
    }

    fn listed(&self, duty: &Text) -> Option<&Duty> {
        self.listed.leases.iter().find(|one| one.name == *duty)
    }

    /// `None` if the host runs a release that does not announce them.
    fn addresses_of(&self, duty: &Text, host: &Text, cx: &Cx<'_>) -> Option<Vec<Text>> {
        let sets = self.view.features.duties.report().addresses(duty, cx.lists);
        sets.into_iter().find(|set| set.hosts.contains(host)).map(|set| set.ips)
    }

    fn has_address(&self, duty: &Text, host: &Text, ip: IpAddr, cx: &Cx<'_>) -> bool {
        self.addresses_of(duty, host, cx).is_none_or(|ips| ips.contains(&ip.to_string().into()))
    }

    /// Whether the address passes to another duty of this host, as when a duty is renamed or split.
    fn gives_to_other_duty(&self, duty: &Text, ip: IpAddr) -> bool {
        self.proposed.duties.iter().any(|other| other.name != *duty && ips(other).contains(&ip))
    }
}

fn named<'a>(settings: &'a Dynamic, name: &Text) -> Option<&'a DutyRule> {
    settings.duties.iter().find(|rule| rule.name == *name)
}

fn ips(rule: &DutyRule) -> Vec<IpAddr> {
    rule.group.addresses.iter().map(|address| address.prefix.ip).collect()
}
