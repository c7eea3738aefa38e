//! Changes the configuration, the key, the voters and the store.

use super::hosts;
use super::operator::Operator;
use crate::harness::namespaces::GUESTS;
use serde_json::json;

/// The procedures of the manual assume the package, which sets this, and runs the agent as a service.
pub(super) fn adopt_package_defaults(operator: &mut Operator<'_>) {
    for host in GUESTS {
        operator.configure(host, |config| config["rejoin_after_leave"] = true.into());
    }
    operator.restart_agents(&GUESTS);
}

pub(super) fn edit_template(operator: &mut Operator<'_>) {
    let comment = format!("# edit {}\n", operator.serial());
    operator.change_template(|template| template.to_owned() + &comment);
}

/// The dry run finds the mistake, and the corrected edit is applied.
pub(super) fn correct_mistake(operator: &mut Operator<'_>) {
    let [standby, _] = operator.load_balancers();
    operator.edit_template(standby, |template| template.replace("in services.web", "in services.wbe"));
    operator.run_expecting(standby, "reload -dry-run", 1);
    operator.run_expecting(standby, "reload", 1);

    operator.edit_template(standby, |template| template.replace("in services.wbe", "in services.web"));
    edit_template(operator);
}

/// A tag and a check, on some hosts only.
pub(super) fn change_by_reload(operator: &mut Operator<'_>) {
    let serial = operator.serial();
    for host in operator.some_hosts() {
        operator.configure(host, |config| {
            config["tags"] = json!({"edition": serial.to_string()});
            config["services"][0]["check"] = format!("http:///health?{serial}").into();
        });
        operator.reload(host);
    }
}

pub(super) fn change_by_restart(operator: &mut Operator<'_>) {
    let interval = format!("{}ms", 2000 + operator.serial());
    for host in operator.some_hosts() {
        operator.configure(host, |config| config["reconnect_interval"] = json!(interval));
        operator.reload(host);
        operator.restart_agents(&[host]);
    }
}

pub(super) fn rotate_key(operator: &mut Operator<'_>) {
    let [host, ..] = operator.shuffled();
    operator.run(host, "keys -rotate");
}

/// Pins the voters, and lets the cluster choose again. With three hosts, no other choice is redundant.
pub(super) fn change_voters(operator: &mut Operator<'_>) {
    let [host, other, _] = operator.shuffled();
    let names = GUESTS.map(|host| operator.member_name(host)).join(",");
    operator.run(host, &format!("voters set {names}"));
    operator.run(other, "voters auto");
}

/// Restores a deleted key that no template reads.
pub(super) fn back_up_and_restore(operator: &mut Operator<'_>) {
    let [host, other, _] = operator.shuffled();
    operator.run(host, "kv put notes/owner operations");
    operator.write(other, "keys.json", &operator.run(host, "kv export"));
    operator.run(host, "kv delete notes/owner");
    operator.run(other, &format!("kv import {}", operator.site.path(other, "keys.json").display()));
}

/// Repeats the commands that have made the cluster.
pub(super) fn provision_again(operator: &mut Operator<'_>) {
    let [first, others @ ..] = operator.shuffled();
    operator.run(first, "init");
    for host in others {
        hosts::join(operator, host, first);
    }
    for host in operator.backends_first() {
        operator.reload(host);
    }
}
