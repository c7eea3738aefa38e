//! `why`: shows who suspected a member, on what evidence, and when it was marked as failed; why a duty has moved; why
//! the instances of a service get no traffic; or when a site has failed. If they share a name, the member and the duty come
//! first, and a site is shown in addition.

pub(super) mod sections;
pub(super) mod service;
mod site;

use std::io::Write;

use serde::Serialize;
use villein_agent::ops::why::{DUTY_STATUS, unplanned_moves};
use villein_client::{Failure, Outcome, connect_without_secrets, failed, warn};
use villein_core::time::Instant;
use villein_model::io::Clock;
use villein_model::render::duties::{address_lines, addresses_json};
use villein_model::report_codec::is_why_hint;
use villein_model::text::escape;
use villein_model::text::time::{iso_time, time_text};
use villein_rpc::request::Why;
use villein_rpc::response::{Account, Trace};
use villein_rpc::{Client, Request, RpcError, Text};

use self::service::Explanation;
use super::{Format, doctor, output_format, suggest};
use crate::args::AskArgs;
use crate::terminal::{Colour, Terminal};

pub(crate) fn run(args: &AskArgs, terminal: Option<Terminal>, out: &mut impl Write) -> Outcome {
    let format = output_format(&args.format)?;
    let mut client = connect_without_secrets(&args.rpc)?.patient();
    let asking = "Error querying the agent";
    if args.words.is_empty() {
        let mut found = client.standouts().map_err(failed(asking))?;
        if found.is_empty() {
            return Err(unknown(
                "No member was marked as failed or suspected by many others in the last day.",
            ));
        }
        // People need the same hint only once.
        let mut hint = "";
        for finding in
            found.iter_mut().filter(|finding| format == Format::Text && is_why_hint(&finding.remedy))
        {
            finding.remedy = Text::default();
            hint = "Run 'villein why NAME' for details.\n";
        }
        return Ok(out.write_all((doctor::shown(&found, format, terminal) + hint).as_bytes())?);
    }
    for node in &args.words {
        let account = fetch(&mut client, node).map_err(failed(asking))?;
        let site = site::Explanation::fetch(&mut client, &account).map_err(failed(asking))?;
        let other = explain(&mut client, &account, format, terminal).map_err(failed(asking))?;

        let text = match (other, site) {
            (None, None) => return Err(no_history(&mut client, &account)),
            (Some(other), None) => other,
            (None, Some(site)) if format == Format::Json => format!("{}\n", site.json()),
            (None, Some(site)) => site.text(terminal),
            (Some(other), Some(site)) if format == Format::Json => {
                // Each name has one line.
                let mut object: serde_json::Value =
                    serde_json::from_str(&other).expect("it was just encoded");
                object["site"] = site.json();
                format!("{object}\n")
            }
            (Some(other), Some(site)) => format!("{other}\n{}", site.text(terminal)),
        };
        out.write_all(text.as_bytes())?;
    }
    Ok(())
}

/// The output about the member, duty, service or job with the account's name; `None` if there is nothing to tell.
fn explain(
    client: &mut Client,
    account: &Account,
    format: Format,
    terminal: Option<Terminal>,
) -> Result<Option<String>, RpcError> {
    if account.status.is_empty()
        && account.traces.is_empty()
        && let Some(service) = Explanation::fetch(client, account)?
    {
        return Ok(Some(if format == Format::Json { service.json() } else { service.text(terminal) }));
    }

    if account.is_service && format == Format::Text {
        // `doctor` also prefers a member, but shows a service together with its duty.
        let is_member = !account.status.is_empty() && account.status != DUTY_STATUS;
        let command = if is_member { "services" } else { "doctor" };
        warn(&format!("{0} is also a service: run 'villein {command} {0}'.", escape::line(&account.node)));
    }
    if account.traces.is_empty() {
        return Ok(None);
    }
    Ok(Some(match format {
        Format::Text => text(account, terminal),
        Format::Json => json(account),
    }))
}

fn no_history(client: &mut Client, account: &Account) -> Failure {
    suggest::propose(client, std::slice::from_ref(&account.node));
    let name = escape::line(&account.node);
    let known = if account.status.is_empty() {
        " knows no member, duty, service, site or job of that name"
    } else {
        " has only just discovered it"
    };
    unknown(&format!("No history for {name}: this agent{known}."))
}

/// What the agent knows about a name.
pub(super) fn fetch(client: &mut Client, name: &Text) -> Result<Account, RpcError> {
    client.call(&Request::Why(Why { node: name.clone() }))
}

/// Message for stderr. A script sees the exit status and no output.
fn unknown(text: &str) -> Failure {
    Failure::Remark(text.as_bytes().to_vec())
}

fn clock(trace: &Trace) -> Clock {
    Clock { now: Instant::ORIGIN, unix_seconds: trace.at, offset_seconds: trace.offset }
}

fn text(account: &Account, terminal: Option<Terminal>) -> String {
    let Account { failures, node, status, traces, addresses, .. } = account;
    let colour = (*status == "failed").then_some(Colour::Bad);
    let status = if status.is_empty() { "not a member" } else { &escape::line(status) };
    let status = terminal.map_or_else(|| status.to_owned(), |terminal| terminal.paint(status, colour));
    let times = match failures {
        0 => "not marked as failed".to_owned(),
        1 => "marked as failed once".to_owned(),
        _ => format!("marked as failed {failures} times"),
    };
    let summary = if account.status == DUTY_STATUS {
        format!("a duty; {}", unplanned_moves(*failures))
    } else {
        format!("{status}; {times}")
    };
    let mut text = format!("{} is {summary} in the last day.\n", escape::line(node));
    text.push_str(&address_lines(node, addresses));
    text.extend(traces.iter().map(trace_line));
    text
}

fn trace_line(trace: &Trace) -> String {
    format!("{}  {} {}\n", time_text(clock(trace)), escape::line(&trace.by), escape::line(&trace.what))
}

fn trace_json(trace: &Trace) -> serde_json::Value {
    serde_json::json!({
        "time": iso_time(clock(trace)),
        "by": trace.by.to_string(),
        "kind": trace.kind.to_string(),
        "what": trace.what.to_string(),
    })
}

fn json(account: &Account) -> String {
    #[derive(Serialize)]
    struct Story {
        node: String,
        status: String,
        failures: u64,
        history: Vec<serde_json::Value>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        addresses: Vec<serde_json::Value>,
    }
    let story = Story {
        node: account.node.to_string(),
        status: account.status.to_string(),
        failures: account.failures,
        history: account.traces.iter().map(trace_json).collect(),
        addresses: addresses_json(&account.node, &account.addresses),
    };
    serde_json::to_string(&story).expect("texts can be written") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_trace_is_a_line() {
        let trace = Trace {
            at: 1_700_000_000,
            by: "a\nb".into(),
            kind: "silent".into(),
            offset: 3600,
            what: "suspected it".into(),
        };
        let account = Account {
            failures: 2,
            node: "web3".into(),
            status: "failed".into(),
            traces: vec![trace],
            ..Account::default()
        };
        let expected = "web3 is failed; marked as failed 2 times in the last day.\n\
                        2023/11/14 23:13:20  a\\nb suspected it\n";
        assert_eq!(text(&account, None), expected);
        let expected = "{\"node\":\"web3\",\"status\":\"failed\",\"failures\":2,\"history\":[{\"time\":\
                        \"2023-11-14T23:13:20+01:00\",\"by\":\"a\\nb\",\"kind\":\"silent\",\"what\":\"suspected it\"}]}\n";
        assert_eq!(json(&account), expected);
    }
}
