//! `drain`: takes the host out of service while it stays a member, and returns when that is true: every live member has
//! followed, and the duties of the host have ended. `drain -off` returns when the host gets work again.

use std::io::Write;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use villein_agent::internal::client::drain::{self, Answer, DrainClient, Order, Step, Target};
use villein_agent::internal::model::problem::listed;
use villein_agent::internal::text::escape;
use villein_core::gotext::duration;
use villein_core::time::Duration as Time;
use villein_rpc::response::Finding;
use villein_rpc::{Client, RpcError};

use super::{Failure, Outcome, connect, failed, warn};
use crate::args::DrainArgs;

/// Time for members to follow if the agent is of an older release, and cannot ask them: its program was replaced, and it
/// has not been started again yet.
const UNASKED: Duration = Duration::from_secs(3);

pub(crate) fn run(args: &DrainArgs, out: &mut impl Write) -> Outcome {
    let seconds = seconds(args)?;
    let Some(timeout) = u64::try_from(args.timeout_ns).ok().filter(|nanos| *nanos > 0) else {
        return Err(Failure::Misuse(Some("-timeout must be longer than 0")));
    };
    if args.shutdown && !shuts_down() {
        return Ok(());
    }
    let (target, context) = match args.service.clone() {
        Some(name) => (Target::Service(name), "Error draining the service"),
        None if args.shutdown => (Target::Shutdown, "Error draining this host"),
        None => (Target::Host, "Error draining this host"),
    };
    let order = Order { target, off: args.off, seconds, timeout_ns: timeout };
    let left = match perform(&mut connect(&args.rpc)?, order, context)? {
        drain::Outcome::Confirmed { passed_over } => {
            if !passed_over.is_empty() && !args.off {
                warn(&format!(
                    "Not asked, because they are marked as failed: {}. A load balancer there may still send traffic.",
                    listed(&passed_over)
                ));
            }
            Vec::new()
        }
        drain::Outcome::Unconfirmed(blockers) => blockers,
        drain::Outcome::Unasked => {
            thread::sleep(UNASKED);
            Vec::new()
        }
        drain::Outcome::Refused(why) => return Err(failed(context)(RpcError::Refused(why))),
    };
    let who = args
        .service
        .as_ref()
        .map_or_else(|| "This host".to_owned(), |name| format!("The service {name} of this host"));
    let told = if args.off { "takes work again" } else { "takes no more work" };
    if left.is_empty() {
        writeln!(out, "{who} {told}, and every live member knows.")?;
        return Ok(());
    }
    let told = if args.off { "is not drained any more" } else { told };
    let time = duration(Time::from_nanos(timeout));
    let line = |Finding { node, what, .. }| format!("\n  {}: {}", escape::line(&node), escape::line(&what));
    let text = format!(
        "{who} {told}. After {time} it still waits for:{}",
        left.into_iter().map(line).collect::<String>()
    );
    Err(Failure::Message(text.into()))
}

/// Checks the flags. Returns the time of the drain in seconds; 0 for one without an end.
fn seconds(args: &DrainArgs) -> Result<u64, Failure> {
    let Ok(nanos) = u64::try_from(args.time_ns) else {
        return Err(Failure::Misuse(Some("-for cannot be negative")));
    };
    if args.off && nanos > 0 {
        return Err(Failure::Misuse(Some("-for and -off exclude each other")));
    }
    if args.shutdown && (args.off || nanos > 0) {
        return Err(Failure::Misuse(Some(
            "-shutdown goes with neither -for nor -off: it ends with the next boot",
        )));
    }
    if args.shutdown && args.service.is_some() {
        return Err(Failure::Misuse(Some("-shutdown means the whole host: leave -service out")));
    }
    if !args.words.is_empty() {
        let mistake = "Only the host of the agent can be drained: drain takes no words. To end a drain, write -off; for one service, -service=NAME";
        return Err(Failure::Misuse(Some(mistake)));
    }
    Ok(nanos.div_ceil(1_000_000_000))
}

/// Drives the client to its outcome. `Err` means that the connection has broken.
fn perform(client: &mut Client, order: Order, context: &'static str) -> Result<drain::Outcome, Failure> {
    let (mut drain, mut step) = DrainClient::start(order);
    loop {
        let (reply, context) = match step {
            Step::Change(request) => {
                (villein_rpc::internal::perform(client, &request).map(|()| Answer::Done), context)
            }
            Step::Await(barrier) => {
                (client.heed(barrier).map(Answer::Blockers), "Error waiting for the members")
            }
            // The drain is confirmed, even if the agent exits now.
            Step::List(filter) => {
                let members = client.members_filtered(filter).map(|listing| listing.members);
                (Ok(Answer::Members(members.unwrap_or_default())), context)
            }
            Step::End(outcome) => return Ok(outcome),
        };
        step = drain.handle(match reply {
            Err(RpcError::Refused(why)) => Answer::Refused(why),
            reply => reply.map_err(failed(context))?,
        });
    }
}

/// Whether systemd has begun to shut this machine down.
fn shuts_down() -> bool {
    let asked = Command::new("systemctl").arg("is-system-running").stdin(Stdio::null()).output();
    asked.is_ok_and(|answer| answer.stdout.trim_ascii() == b"stopping")
}
