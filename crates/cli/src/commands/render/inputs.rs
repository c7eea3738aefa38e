//! Fetches what a file is made of. As in the agent, a template gets only the services that it reads.
//!
//! Invariant: no file is made of inputs that lack a service which its template has read.

use std::collections::BTreeMap;
use std::sync::Arc;

use villein_client::catalog::{Catalog, scoped};
use villein_client::{Failure, Outcome, OwnerCheck, connect_quietly_with, failed};
use villein_model::host::Host;
use villein_model::render::Form;
use villein_model::render::extras::{Extras, Lookup, Names, Values};
use villein_model::render::selector::{Choice, Chosen, choose_services, omit_expelled};
use villein_rpc::instances::scope;
use villein_rpc::kv::{KvReply, KvRequest};
use villein_rpc::response::{Member, incomplete};
use villein_rpc::{Client, RpcError, Text};

use super::{FETCHING, addresses, entries, refused};
use crate::args::RenderArgs;
use crate::commands::kv;
use crate::commands::rtt::distance_of;

/// All that a render needs besides the file's present contents.
pub(super) struct Inputs {
    pub(super) chosen: Chosen,
    pub(super) extras: Extras,
    pub(super) me: Host,
    /// A sentence about each DNS name without an address.
    pub(super) unresolved: Vec<String>,
}

impl Inputs {
    /// There is at least one choice.
    pub(super) fn fetch(
        client: &mut Client,
        args: &RenderArgs,
        form: &Form,
        choices: &[Choice],
    ) -> Result<Inputs, Failure> {
        let names = expected_services(args, form);
        let inputs = Inputs::of_services(&names, client, args, form, choices)?;
        if names.listed().is_none() || !matches!(form, Form::Template(_)) {
            return Ok(inputs);
        }

        // Only a render shows whether the template computes a name, or iterates over all services.
        drop(inputs.extras.render(form, &inputs.chosen, &inputs.me, None));
        if names.covers(&inputs.extras.reads.names()) {
            return Ok(inputs);
        }
        Inputs::of_services(&Names::all(), client, args, form, choices)
    }

    fn of_services(
        names: &Names,
        client: &mut Client,
        args: &RenderArgs,
        form: &Form,
        choices: &[Choice],
    ) -> Result<Inputs, Failure> {
        let catalog = fetch_catalog(names, client, args, form).map_err(failed(FETCHING))?;
        let name = catalog.stat("agent", "name").cloned().unwrap_or_default();
        let leaders = leaders(&catalog);
        let Catalog { mut members, services, expelled, https, incomplete: doubt, stats, .. } = catalog;
        if !doubt.is_empty() && doubt != incomplete::FIRST {
            let why =
                b"The member list is incomplete: this agent has not joined yet, is partitioned, or is leaving.";
            return Err(Failure::Remark(why.to_vec()));
        }

        let me = members.iter().find(|member| member.name == name).cloned().unwrap_or_default();
        if matches!(form, Form::Hosts { .. }) && args.status.is_empty() {
            omit_departed(&mut members, args);
        }

        // Each distance is a request of its own.
        let wants_rtt = matches!(form, Form::Template(template) if template.text.contains("rtt_ms"));
        let mut rtt_ms = |other: &Text| wants_rtt.then(|| distance_of(client, &name, other)).flatten();
        let mut chosen = choose_services(names, &choices[0], form, &members, &services, &mut rtt_ms);
        for choice in &choices[1..] {
            chosen
                .members
                .extend(choose_services(names, choice, form, &members, &services, &mut rtt_ms).members);
        }
        omit_expelled(&mut chosen, form, &expelled);
        let me = Host { member: me, rtt_ms: rtt_ms(&name) };

        let mut extras = Extras::of_services(names, leaders, &choices[0], form, &members, &services);
        extras.https = https;
        extras.mirrored = entries::mirrored(form, args).map_err(refused)?;
        let render = |extras: &Extras| drop(extras.render(form, &chosen, &me, None));
        if matches!(form, Form::Template(template) if template.reads_values()) {
            fetch_values(client, &mut extras, render)?;
        }
        let unresolved = addresses::fetch(&mut extras, &chosen, &stats, &me, render);
        Ok(Inputs { chosen, extras, me, unresolved })
    }
}

/// The services that the command line and the template name.
fn expected_services(args: &RenderArgs, form: &Form) -> Names {
    let mut names = Names::default();
    for service in &args.services {
        names.insert(&service.to_string());
    }

    let Form::Template(template) = form else { return names };
    if template.reads_sites() {
        return Names::all();
    }
    for name in template.named_services() {
        // The warning about an underscore depends on both spellings.
        names.insert(&name.replace('_', "-"));
        names.insert(&name);
    }
    names
}

fn fetch_catalog(
    names: &Names,
    client: &mut Client,
    args: &RenderArgs,
    form: &Form,
) -> Result<Catalog, RpcError> {
    let Some(names) = names.listed() else { return Catalog::fetch(client, &[]) };
    let services: Vec<Text> = names.map(Text::from).collect();

    if services.is_empty() {
        Catalog::select(client, scoped(scope::MEMBERS))
    } else if args.services.is_empty() || matches!(form, Form::Prometheus { .. }) {
        // All members are chosen, or any of them may have taken the address of a failed target.
        Catalog::fetch(client, &services)
    } else {
        Catalog::of_services(client, &services)
    }
}

/// Renders until the template has all the values that it reads. They are fetched with this user's permissions.
fn fetch_values(client: &mut Client, extras: &mut Extras, render: impl Fn(&Extras)) -> Outcome {
    let mut known = BTreeMap::<Lookup, KvReply>::new();
    loop {
        let mut table = Values::default();
        for (lookup, reply) in &known {
            table.insert(lookup.clone(), reply.entries.iter().map(|entry| (&*entry.key, &*entry.value)));
        }
        let table = extras.values.insert(Arc::new(table)).clone();
        render(extras);
        let missing: Vec<Lookup> =
            table.used().into_iter().filter(|lookup| !known.contains_key(lookup)).collect();
        if missing.is_empty() {
            return Ok(());
        }
        for lookup in missing {
            let (action, key) = match &lookup {
                Lookup::Key(key) => ("get", key.as_str()),
                Lookup::Tree(prefix) => ("get-tree", prefix.as_str()),
            };
            let request =
                KvRequest { action: action.into(), key: key.into(), is_stale: true, ..KvRequest::default() };
            known.insert(lookup, kv::call(client, request)?);
        }
    }
}

/// The leaders of all duties, as templates get them.
fn leaders(catalog: &Catalog) -> Vec<(String, Host)> {
    let hosts = catalog.leaders.iter().filter_map(|leader| {
        let member = catalog.members.iter().find(|member| member.name == leader.node)?.clone();
        Some((leader.duty.to_string(), Host { member, rtt_ms: None }))
    });
    hosts.collect()
}

/// Removes the members that have left for good, as the agent does for its own hosts files.
fn omit_departed(members: &mut Vec<Member>, args: &RenderArgs) {
    let has_left = |member: &Member| member.status == "left";
    // Serf closes the connection at this request. With it, every leave counts as final.
    let client =
        members.iter().any(has_left).then(|| connect_quietly_with(&args.rpc, OwnerCheck::ForToken)).flatten();
    let returning = client.and_then(|mut client| client.returning().ok()).unwrap_or_default();
    members.retain(|member| !has_left(member) || returning.contains(&member.name));
}
