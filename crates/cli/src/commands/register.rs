//! `register` and `deregister`: add an instance to the agent's host, and remove it.

use std::io::Write;

use villein_client::catalog::{Catalog, scoped};
use villein_client::{
    Failure, Outcome, OwnerCheck, connect, connect_quietly_with, connect_without_secrets, failed, warn,
};
use villein_model::problem::listed;
use villein_model::remedy::argument;
use villein_model::text::escape;
use villein_rpc::instances::{Deregister, InstancesOf, Register, RegisterCheck, scope};
use villein_rpc::response::TextMap;
use villein_rpc::{Request, Text};

use super::tag_map;
use crate::args::{DeregisterArgs, RegisterArgs, RpcArgs, is_bare_tag};

pub(crate) fn register(args: &RegisterArgs, out: &mut impl Write) -> Outcome {
    if args.words.iter().any(|word| word.ends_with(b".json") || word.ends_with(b".hcl")) {
        return Err(Failure::Misuse(Some(
            "register reads no file: write -service=NAME -port=PORT, or translate it with 'villein from-consul FILE'",
        )));
    }
    if !args.words.is_empty() || args.service.is_empty() || args.port.is_none() && !args.portless {
        return Err(Failure::Misuse(Some(
            "register takes no arguments, and needs -service=NAME and -port=PORT",
        )));
    }
    let positive = |flag: &str, number: Option<i64>| match number {
        None => Ok(0),
        Some(number @ 1..) => Ok(number.unsigned_abs()),
        Some(_) => Err(Failure::Message(format!("-{flag} must be at least 1").into())),
    };
    // An empty value or `none` overrides those before it.
    let last_reset = args.checks.iter().rposition(|check| check.is_empty() || *check == "none");
    let mut checks = args.checks.iter().skip(last_reset.unwrap_or(0)).cloned();
    let request = Register {
        name: args.service.clone(),
        id: args.id.clone(),
        port: positive("port", args.port)?,
        address: args.address.clone(),
        tags: tags(&args.tags)?,
        check: checks.next().unwrap_or_default(),
        checks: checks.map(|check| RegisterCheck { check, ..RegisterCheck::default() }).collect(),
        portless: args.portless,
        tls_skip_verify: args.tls_skip_verify,
        every: args.every.clone(),
        timeout: args.timeout.clone(),
        failures: positive("failures", args.failures)?,
        successes: positive("successes", args.successes)?,
        headers: tag_map(&args.headers)?,
        statuses: args.statuses.clone(),
        ttl: args.ttl.clone(),
    };
    let id = if args.id.is_empty() { String::new() } else { format!(" as instance {}", args.id) };
    let port = args.port.map_or_default(|port| format!(" on port {port}"));
    let done = format!("Registered service {}{port}{id}.", args.service);
    let own = InstancesOf { services: vec![args.service.clone()], ..scoped(scope::OWN_HOST) };
    // If this fails, so does the registration, with a better message.
    let before = Catalog::select(&mut connect(&args.rpc)?, own).ok();
    let replaced = before.and_then(|catalog| replaced_port(&catalog, &request));
    perform(&args.rpc, &Request::Register(request), "Error registering the instance")?;
    if let Some(port) = replaced {
        warn(&format!(
            "Warning: this replaces the instance on port {port}. To keep both, give each an -id of its own."
        ));
    }
    Ok(writeln!(out, "{done}")?)
}

/// A tag without a value has an empty one, as in the Consul API.
fn tags(words: &[Text]) -> Result<TextMap, Failure> {
    let (bare, pairs): (Vec<Text>, Vec<Text>) = words.iter().cloned().partition(|word| is_bare_tag(word));
    let is_list = |word: &Text| {
        word.contains(&b',')
            && (!word.contains(&b'=') || word.split(|byte| *byte == b',').all(|part| part.contains(&b'=')))
    };
    if pairs.iter().any(is_list) {
        warn("Warning: a comma does not separate tags. Repeat -tag for each.");
    }
    Ok(bare.into_iter().map(|name| (name, Text::default())).chain(tag_map(&pairs)?).collect())
}

/// The port of the instance that has the ID of this registration, if it is another port.
fn replaced_port(catalog: &Catalog, new: &Register) -> Option<u16> {
    let id = if new.id.is_empty() { &new.name } else { &new.id };
    let old = catalog.services.on(catalog.stat("agent", "name")?).find(|one| *id == *one.id())?;
    Some(old.port()).filter(|port| u64::from(*port) != new.port)
}

/// Says where an instance is that this host does not have, or else which IDs it has.
fn whereabouts(rpc: &RpcArgs, id: &Text) -> Option<String> {
    let request = InstancesOf { id: id.clone(), ..scoped(scope::OWN_HOST) };
    let catalog = Catalog::select(&mut connect_quietly_with(rpc, OwnerCheck::ForToken)?, request).ok()?;
    let own = catalog.services.provider(catalog.stat("agent", "name")?);
    let own: Vec<Text> =
        own.iter().flat_map(|host| host.all_instances()).map(|one| one.id().into()).collect();
    let hosts: Vec<Text> =
        catalog.services.all().filter(|one| *id == *one.id()).map(|one| one.host().name.clone()).collect();
    match (&own[..], &hosts[..]) {
        _ if own.contains(id) => None,
        ([], []) => None,
        (_, []) => Some(format!("The IDs on this host are: {}.", listed(&own))),
        _ => Some(format!("That ID exists on {}: run the command there.", listed(&hosts))),
    }
}

pub(crate) fn deregister(args: &DeregisterArgs, out: &mut impl Write) -> Outcome {
    let [id] = &args.words[..] else {
        return Err(Failure::Misuse(Some("deregister takes the ID of one instance")));
    };
    let emptied = service_of_last_instance(&args.rpc, id);
    perform(
        &args.rpc,
        &Request::Deregister(Deregister { id: id.clone() }),
        "Error deregistering the instance",
    )
    .map_err(|failure| match (failure, whereabouts(&args.rpc, id)) {
        (Failure::Message(why), Some(hint)) => {
            [&why, &b"\n"[..], escape::line(hint.as_bytes()).as_bytes()].concat().into()
        }
        (failure, _) => failure,
    })?;
    writeln!(out, "Deregistered instance {}.", escape::line(id))?;

    // A deployment deregisters too, so this does not show that the service is meant to end.
    if let Some(service) = emptied {
        warn(&format!(
            "That was the last instance of {}, which is now reported as vanished. If you have retired the service, run \
             'villein services -dismiss {}'.",
            escape::line(&service),
            argument(&service)
        ));
    }
    Ok(())
}

/// The service of this host's instance with this ID, if it has no other instance. Only backends can vanish.
fn service_of_last_instance(rpc: &RpcArgs, id: &Text) -> Option<Text> {
    let mut client = connect_quietly_with(rpc, OwnerCheck::ForToken)?;
    let catalog = Catalog::of_own_host(&mut client).ok()?;
    let own = catalog.services.on(catalog.stat("agent", "name")?).find(|one| *id == *one.id())?;
    let service = Text::from(own.service().0);

    let count = Catalog::of_services(&mut client, &[&service]).ok()?.services.named(&service).count();
    (count == 1).then_some(service)
}

pub(super) fn perform(rpc: &RpcArgs, request: &Request, context: &'static str) -> Outcome {
    // The URL of a check may contain a secret.
    let mut client =
        if matches!(request, Request::Register(_)) { connect(rpc) } else { connect_without_secrets(rpc) }?;
    client.perform(request).map_err(failed(context))
}
