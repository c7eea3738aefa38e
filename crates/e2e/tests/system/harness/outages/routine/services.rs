//! Deploys services, and adds, renames and retires them as `changing-configuration.md` describes.

use super::operator::Operator;
use serde_json::{Value, json};

pub(super) fn deploy(operator: &mut Operator<'_>) {
    let [host, ..] = operator.shuffled();
    deploy_on(operator, host);
}

pub(super) fn redeploy_all(operator: &mut Operator<'_>) {
    for host in operator.shuffled() {
        deploy_on(operator, host);
    }
}

/// The template may learn of the service before it exists. Its name is one character away from that of the previous one.
pub(super) fn add(operator: &mut Operator<'_>) {
    let name = format!("api-v{}", operator.serial());
    operator.change_template(|template| template.to_owned() + &backend(&name));
    operator.settle();

    for host in operator.shuffled() {
        offer(operator, host, &name, 8081);
    }
    operator.added.push(name);
}

pub(super) fn retire(operator: &mut Operator<'_>) {
    if operator.added.is_empty() {
        add(operator);
    }
    let name = operator.added.remove(0);

    for host in operator.load_balancers() {
        operator.edit_template(host, |template| template.replace(&backend(&name), ""));
        operator.run(host, "reload -force");
    }

    let [others @ .., last] = operator.shuffled();
    for host in others {
        withdraw(operator, host, &name);
        operator.reload(host);
    }
    await_instances(operator, last, &name, 1);
    withdraw(operator, last, &name);
    operator.run(last, "reload -force");
}

pub(super) fn rename(operator: &mut Operator<'_>) {
    let new = format!("web{}", operator.serial());
    let old = std::mem::replace(&mut operator.service, new.clone());
    let hosts = operator.backends_first();
    for host in hosts {
        offer(operator, host, &new, 8080);
    }

    for host in operator.load_balancers() {
        await_instances(operator, host, &new, hosts.len());
    }
    operator.change_template(|template| {
        template.replace(&format!("services.{old} "), &format!("services.{new} "))
    });

    for (done, host) in hosts.into_iter().enumerate() {
        await_instances(operator, host, &old, hosts.len() - done);
        withdraw(operator, host, &old);
        operator.reload(host);
    }
}

fn deploy_on(operator: &mut Operator<'_>, host: &'static str) {
    let service = &operator.service;
    operator.run(host, &format!("drain -service={service}"));
    operator.machines.restart_backend(operator.site, host);
    operator.run(host, &format!("drain -service={service} -off"));
}

/// The lines of the template for a further service.
fn backend(service: &str) -> String {
    format!(
        "backend {service}\n{{% for host in services['{service}'] %}}\n    \
         server {{{{ host.name | word }}}} {{{{ host.addr | ipwrap }}}}:{{{{ host.port }}}}\n{{% endfor %}}\n"
    )
}

fn offer(operator: &Operator<'_>, host: &str, service: &str, port: u16) {
    let entry = json!({"name": service, "port": port, "check": "http:///health", "every": "1s", "timeout": "2s", "failures": 2});
    operator.configure(host, |config| entries(config).push(entry));
    operator.reload(host);
}

fn withdraw(operator: &Operator<'_>, host: &str, service: &str) {
    operator.configure(host, |config| entries(config).retain(|entry| entry["name"] != service));
}

fn entries(config: &mut Value) -> &mut Vec<Value> {
    config["services"].as_array_mut().expect("each host has services")
}

/// Waits until a host lists so many instances of a service, all in service.
fn await_instances(operator: &Operator<'_>, host: &str, service: &str, count: usize) {
    operator.await_output(host, &format!("services -state=healthy {service}"), |output| {
        output.matches(":808").count() == count
    });
}
