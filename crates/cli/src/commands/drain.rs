//! `drain`: takes the host out of service while it stays a member, and returns when that is true: every live member has
//! followed, and the duties of the host have ended. `drain -off` returns when the host gets work again.

use std::io::Write;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use villein_agent::internal::client::drain::{self, Answer, DrainClient, Order, Step, Target};
use villein_agent::internal::model::problem::listed;
use villein_agent::internal::model::service::host_of;
use villein_agent::internal::text::escape;
use villein_core::gotext::duration;
use villein_rpc::response::Finding;
use villein_rpc::{Client, RpcError};

use super::{Failure, Outcome, connect, connect_quietly, failed, warn};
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
    let targets = match &args.services[..] {
        [] => vec![if args.shutdown { Target::Shutdown } else { Target::Host }],
        names => names.iter().cloned().map(Target::Service).collect(),
    };
    let mut client = connect(&args.rpc)?;
    // A shutdown must not wait for anything else.
    if !args.shutdown {
        look_ahead(&mut client, args, &targets)?;
    }
    let mut unconfirmed = Vec::new();
    for target in targets {
        let order = Order { target, off: args.off, seconds, timeout_ns: timeout };
        unconfirmed.extend(drain_one(&mut client, order, out)?);
    }
    if args.services.is_empty() && !args.off && !args.shutdown {
        warn_of_duties(args);
    }
    if unconfirmed.is_empty() { Ok(()) } else { Err(Failure::Message(unconfirmed.join("\n").into())) }
}

/// Refuses several services unless this host has them all, and warns if a service is about to lose its last instance.
fn look_ahead(client: &mut Client, args: &DrainArgs, targets: &[Target]) -> Outcome {
    // If these fail, so does the drain itself, with a better message.
    let (Ok(members), Ok(stats)) = (client.members(), client.stats()) else { return Ok(()) };
    let name = stats.get(&b"agent"[..]).and_then(|agent| agent.get(&b"name"[..]));
    let Some(own) = members.iter().find(|member| Some(&member.name) == name) else { return Ok(()) };
    let unknown = args.services.iter().find(|service| host_of(own, service).is_none());
    if let Some(service) = unknown.filter(|_| args.services.len() > 1) {
        let text = format!("This host has no service '{}'. Nothing has changed.", escape::line(service));
        return Err(Failure::Message(text.into()));
    }
    for service in drain::last_healthy(&members, &own.name, targets).iter().filter(|_| !args.off) {
        warn(&format!(
            "Warning: this is the last healthy instance of the service {service}, which will be unavailable."
        ));
    }
    Ok(())
}

/// Warns of duties that no standby takes over. Serf and release 0.1.0 close the connection at this request.
fn warn_of_duties(args: &DrainArgs) {
    let duties = connect_quietly(&args.rpc).and_then(|mut client| client.duties().ok()).unwrap_or_default();
    for duty in duties.leases.iter().filter(|duty| duty.holders.is_empty() && duty.waiting.is_empty()) {
        let (name, why) = (escape::line(&duty.name), escape::line(&duty.why));
        warn(&format!("Warning: the duty {name} has no leader now, because no standby can run it: {why}"));
    }
}

/// Performs one order. Returns the message if it is in force, but not confirmed.
fn drain_one(client: &mut Client, order: Order, out: &mut impl Write) -> Result<Option<String>, Failure> {
    let (who, context) = match &order.target {
        Target::Service(name) => (format!("The service {name} of this host"), "Error draining the service"),
        Target::Host | Target::Shutdown => ("This host".to_owned(), "Error draining this host"),
    };
    let (is_off, timeout, began) = (order.off, Duration::from_nanos(order.timeout_ns), Instant::now());
    match perform(client, order, context)? {
        drain::Outcome::Confirmed { passed_over } if passed_over.is_empty() || is_off => {}
        drain::Outcome::Confirmed { passed_over } => warn(&format!(
            "Not asked, because they are marked as failed: {}. A load balancer there may still send traffic.",
            listed(&passed_over)
        )),
        drain::Outcome::Unasked => thread::sleep(UNASKED),
        drain::Outcome::Refused(why) => return Err(failed(context)(RpcError::Refused(why))),
        drain::Outcome::Unconfirmed(blockers) => {
            let state = match () {
                () if began.elapsed() < timeout => "was changed, but that is not confirmed:".to_owned(),
                () if is_off => {
                    format!("is not drained any more. After {} it still waits for:", duration(timeout))
                }
                () => format!("takes no more work. After {} it still waits for:", duration(timeout)),
            };
            let line =
                |Finding { node, what, .. }| format!("\n  {}: {}", escape::line(&node), escape::line(&what));
            return Ok(Some(format!("{who} {state}{}", blockers.into_iter().map(line).collect::<String>())));
        }
    }
    let state = if is_off { "takes work again" } else { "takes no more work" };
    writeln!(out, "{who} {state}, and every live member knows.")?;
    Ok(None)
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
