//! The procedures of `maintenance.md` and `hosts.md`.

use super::super::site::machines::{Exit, Machines};
use super::operator::Operator;

pub(super) fn drain(operator: &mut Operator<'_>) {
    let [host, ..] = operator.shuffled();
    operator.run(host, "drain -reason=maintenance");
    operator.machines.restart_backend(operator.site, host);
    operator.run(host, "drain -off");
}

pub(super) fn restart_agent(operator: &mut Operator<'_>) {
    let [host, ..] = operator.shuffled();
    operator.restart_agents(&[host]);
}

pub(super) fn restart_agents_in_turn(operator: &mut Operator<'_>) {
    for host in operator.shuffled() {
        operator.restart_agents(&[host]);
    }
}

/// Two agents, or all.
pub(super) fn restart_agents_at_once(operator: &mut Operator<'_>) {
    let hosts = operator.shuffled();
    let spared = operator.rng.below(2);
    operator.restart_agents(&hosts[spared..]);
}

pub(super) fn reboot(operator: &mut Operator<'_>) {
    let [host, ..] = operator.shuffled();
    reboot_host(operator, host);
}

pub(super) fn reboot_in_turn(operator: &mut Operator<'_>) {
    for host in operator.shuffled() {
        reboot_host(operator, host);
        operator.settle();
    }
}

pub(super) fn leave_and_return(operator: &mut Operator<'_>) {
    let [host, ..] = operator.shuffled();
    operator.run(host, "drain");
    operator.machines.stop_agents(operator.site, &[host], Exit::Leave);
    operator.machines.start_agents(operator.site, &[host]);
    operator.run(host, "drain -off");
}

pub(super) fn rename(operator: &mut Operator<'_>) {
    let [host, other, _] = operator.shuffled();
    let (old, new) = (operator.member_name(host), format!("host{}", operator.serial()));
    operator.machines.stop_agents(operator.site, &[host], Exit::Leave);
    operator.configure(host, |config| config["node_name"] = new.into());
    operator.machines.start_agents(operator.site, &[host]);
    operator.run(other, &format!("force-leave -prune {old}"));
    await_voters(operator, other);
}

/// The new machine has the old name, and the old address or another.
pub(super) fn replace(operator: &mut Operator<'_>) {
    let [host, other, _] = operator.shuffled();
    decommission(operator, host);
    if operator.rng.below(2) == 0 {
        operator.machines.change_address(operator.site, host);
    }
    add(operator, host, other);
}

pub(super) fn remove_and_add(operator: &mut Operator<'_>) {
    let [host, other, _] = operator.shuffled();
    decommission(operator, host);
    operator.run(other, &format!("force-leave -prune {}", operator.member_name(host)));

    let name = format!("host{}", operator.serial());
    operator.configure(host, |config| config["node_name"] = name.into());
    add(operator, host, other);
}

/// Has a host join with a new token from another one.
pub(super) fn join(operator: &Operator<'_>, host: &str, member: &str) {
    operator.write(host, "token", &operator.run(member, "token"));
    operator.run(host, &format!("join -token-file={}", operator.site.path(host, "token").display()));
}

fn reboot_host(operator: &mut Operator<'_>, host: &'static str) {
    operator.evaluate(host, "drain -shutdown", &Machines::announce_shutdown(operator.site, host), 0);
    operator.machines.stop_agents(operator.site, &[host], Exit::Shutdown);
    operator.machines.switch_off(operator.site, host);
    operator.machines.boot(operator.site, host);
}

fn decommission(operator: &mut Operator<'_>, host: &'static str) {
    operator.run(host, "drain");
    operator.machines.stop_agents(operator.site, &[host], Exit::Leave);
    operator.machines.switch_off(operator.site, host);
    Machines::erase(operator.site, host);
}

/// The files of the host's role come after the join.
fn add(operator: &mut Operator<'_>, host: &'static str, member: &str) {
    let role = operator.set_role_aside(host);
    operator.machines.boot(operator.site, host);
    join(operator, host, member);
    operator.restore_role(host, role);
    operator.reload(host);
    await_voters(operator, member);
}

fn await_voters(operator: &Operator<'_>, host: &str) {
    operator.await_output(host, "voters", |output| output.contains("tolerates 1"));
}
