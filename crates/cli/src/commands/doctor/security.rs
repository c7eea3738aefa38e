//! `doctor -security`: prints what is exposed on each host.
//!
//! Invariant: it succeeds only if every host was examined, and its output names every host that was not.

use std::collections::HashMap;
use std::io::Write;
use villein_client::{Failure, Outcome, connect, failed};
use villein_rpc::request::Doctor;
use villein_rpc::response::refusal::UNSUPPORTED_COMMAND;
use villein_rpc::response::{Finding, NOT_EXAMINED};
use villein_rpc::{Request, RpcError};

use crate::args::AskArgs;
use crate::commands::{Format, output_format};
use crate::terminal::Terminal;

/// Exit status if nothing was found, but not everything was examined.
const INCOMPLETE: u8 = 2;

const SERF_AGENT: &str = "No host was examined, because this agent is Serf.";

pub(super) fn run(args: &AskArgs, terminal: Option<Terminal>, out: &mut impl Write) -> Outcome {
    let format = output_format(&args.format)?;
    // Another user's listener could claim that nothing is exposed.
    let mut client = connect(&args.rpc)?.patient();
    let request = Request::Audit(Doctor { nodes: args.words.clone(), ..Doctor::default() });
    let findings: Vec<Finding> = client.call(&request).map_err(|error| match error {
        RpcError::Refused(why) if why == UNSUPPORTED_COMMAND => Failure::Message(SERF_AGENT.into()),
        error => failed("Error querying the agent")(error),
    })?;

    let open: Vec<&Finding> = findings.iter().filter(|finding| finding.weight != "note").collect();
    let text = match format {
        Format::Json => super::shown(&findings, format, terminal),
        Format::Text if findings.is_empty() => "No exposure was found.\n".to_owned(),
        Format::Text if open.is_empty() => {
            super::lines(&grouped(&findings), "", terminal) + "No other exposure was found.\n"
        }
        Format::Text => super::lines(&grouped(&findings), "", terminal),
    };
    out.write_all(text.as_bytes())?;

    if open.is_empty() {
        Ok(())
    } else if open.iter().all(|finding| finding.code == NOT_EXAMINED) {
        Err(Failure::Status(INCOMPLETE))
    } else {
        Err(Failure::AlreadyReported)
    }
}

/// Merges equal findings into one that names all their hosts, which usually share a configuration.
fn grouped(findings: &[Finding]) -> Vec<Finding> {
    let mut groups: Vec<(&Finding, Vec<&[u8]>)> = Vec::new();
    let mut places = HashMap::new();
    for finding in findings {
        let at = *places.entry([&*finding.code, &*finding.what, &*finding.remedy]).or_insert_with(|| {
            groups.push((finding, Vec::new()));
            groups.len() - 1
        });
        groups[at].1.push(&finding.node);
    }
    groups
        .into_iter()
        .map(|(first, hosts)| Finding { node: hosts.join(&b", "[..]).into(), ..first.clone() })
        .collect()
}
