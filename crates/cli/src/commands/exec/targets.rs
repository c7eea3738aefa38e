//! Finds the members that the flags of `exec` select.

use villein_agent::client::exec::{Selector, Targets, hosts_of};
use villein_client::Failure;
use villein_config::lint::command::quoted;
use villein_config::lint::expression::{glob, meant};
use villein_core::expression::{Allowance, Extent};
use villein_core::gotext::quote;
use villein_core::limits::QUERY_EXPRESSIONS_TEXT;
use villein_model::service::host_of;
use villein_rpc::Text;
use villein_rpc::response::Member;

use super::super::suggest::proposal;
use super::super::{tag_map, unknown_member};
use crate::args::ExecArgs;

/// Selects the target members. Any error in a filter aborts, because the wrong hosts would run the command.
pub(super) fn select(args: &ExecArgs, members: Vec<Member>) -> Result<Targets, Failure> {
    for name in &args.nodes {
        if let Some(text) = unknown_member(&members, name) {
            let pattern = glob(&name.to_string())
                .map(|meant| format!(" For a pattern, write -name={}.", quoted(&meant)));
            return Err(Failure::Message([text, pattern.unwrap_or_default()].concat().into()));
        }
    }
    let tags = tag_map(&args.tags)?;
    if tags.len() < args.tags.len() {
        let text = "-tag is given twice for the same key. To match either value, write -tag 'KEY=ONE|OTHER'.";
        return Err(Failure::Message(text.into()));
    }
    let mut allowance = Allowance::new(tags.len() + 1, QUERY_EXPRESSIONS_TEXT)
        .ok_or_else(|| b"Too many -tag flags".to_vec())?;
    let mut compile = |expr: &Text| {
        let wrong = |why| format!("Invalid expression {}: {why}", quote(expr)).into_bytes();
        allowance.compile(expr, Extent::Whole).map_err(|why| Failure::from(wrong(why)))
    };
    let name = (!args.name.is_empty()).then(|| compile(&args.name)).transpose()?;
    let tags = tags.iter().map(|(tag, expr)| Ok((tag, compile(expr)?)));
    let tags = tags.collect::<Result<Vec<_>, Failure>>()?;
    let matches = |member: &Member| {
        (args.nodes.is_empty() || args.nodes.contains(&member.name))
            && name.as_ref().is_none_or(|name| name.is_match(&member.name))
            && tags.iter().all(|(tag, expr)| expr.is_match(member.tags.get(*tag).map_or(&[], |tag| tag)))
    };
    if !members.iter().any(matches) {
        // A glob or a list has already caused a warning.
        let is_unknown =
            name.as_ref().is_some_and(|name| !members.iter().any(|member| name.is_match(&member.name)))
                && meant(&args.name.to_string()).is_none();
        let hint = proposal(&members, &args.name).filter(|_| is_unknown).map(|text| format!(" {text}"));
        return Err(Failure::Message(format!("No member matches.{}", hint.unwrap_or_default()).into()));
    }
    Ok(Targets::new(members.into_iter().filter(matches), args.all, args.services.clone()))
}

/// The same flags, for a signature.
pub(super) fn selector(args: &ExecArgs) -> Result<Selector, Failure> {
    let (nodes, name, services) = (args.nodes.clone(), args.name.clone(), args.services.clone());
    Ok(Selector { nodes, name, tags: tag_map(&args.tags)?, services, all: args.all })
}

/// The members as hosts of the services that are meant, if any are. It is an error if no member has one of them, or if a
/// member that is named has none.
pub(super) fn with_service(members: Vec<Member>, args: &ExecArgs) -> Result<Vec<Member>, Failure> {
    let lacks_all = |member: &&Member| {
        args.nodes.contains(&member.name)
            && args.services.iter().all(|service| host_of(member, service).is_none())
    };
    if let Some((member, service)) = members.iter().find(lacks_all).zip(args.services.first()) {
        return Err(Failure::Message(
            format!("{} has no service {}.", quote(&member.name), quote(service)).into(),
        ));
    }
    let is_unknown = |service: &&Text| members.iter().all(|member| host_of(member, service).is_none());
    match args.services.iter().find(is_unknown) {
        Some(service) => Err(Failure::Message(
            format!("No host has the service {}. Run 'villein services' to list services.", quote(service))
                .into(),
        )),
        None => Ok(hosts_of(members, &args.services)),
    }
}
