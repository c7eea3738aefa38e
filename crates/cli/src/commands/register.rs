//! `register` and `deregister`: add an instance to the agent's host, and remove it.

use std::io::Write;

use villein_agent::internal::text::escape;
use villein_rpc::RpcError;
use villein_rpc::internal::{AnyRequest, Deregister, Register, RegisterCheck, is_at_least, perform_any};
use villein_rpc::response::refusal;

use super::{Failure, Outcome, connect, failed, tag_map};
use crate::args::{DeregisterArgs, RegisterArgs, RpcArgs};

pub(crate) fn register(args: &RegisterArgs, out: &mut impl Write) -> Outcome {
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
        tags: tag_map(&args.tags)?,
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
    let port = args.port.map(|port| format!(" on port {port}")).unwrap_or_default();
    let done = format!("Registered service {}{port}{id}.", args.service);
    // Release 0.4 would ignore all checks but the first.
    if !request.checks.is_empty()
        && connect(&args.rpc)?.stats().is_ok_and(|stats| !is_at_least(&stats, [0, 5]))
    {
        return Err(Failure::Message(
            "Several checks need an agent of 0.5 or later. Upgrade and restart it.".into(),
        ));
    }
    perform(&args.rpc, &AnyRequest::Register(request), "Error registering the instance")?;
    Ok(writeln!(out, "{done}")?)
}

pub(crate) fn deregister(args: &DeregisterArgs, out: &mut impl Write) -> Outcome {
    let [id] = &args.words[..] else {
        return Err(Failure::Misuse(Some("deregister takes the ID of one instance")));
    };
    perform(
        &args.rpc,
        &AnyRequest::Deregister(Deregister { id: id.clone() }),
        "Error deregistering the instance",
    )?;
    Ok(writeln!(out, "Deregistered instance {}.", escape::line(id))?)
}

pub(super) fn perform(rpc: &RpcArgs, request: &AnyRequest, context: &'static str) -> Outcome {
    perform_any(&mut connect(rpc)?, request).map_err(|error| match error {
        RpcError::Refused(why) if why == refusal::UNSUPPORTED_COMMAND => Failure::Message(
            format!("{context}: the running agent is too old for this command. Upgrade and restart it.")
                .into(),
        ),
        error => failed(context)(error),
    })
}
