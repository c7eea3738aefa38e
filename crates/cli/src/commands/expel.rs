//! `expel`: takes a step of replacing a compromised key on this host, or shows how far each host is.
//!
//! The agent decides whether a step may be taken. Invariant: no message contains the key.

use std::io::{self, IsTerminal, Read, Write};
use std::thread;
use std::time::{Duration, Instant};

use villein_client::{Failure, Outcome, connect, failed, warn};
use villein_model::problem::listed;
use villein_model::text::escape;
use villein_rpc::expel::{Expel, Expelled};
use villein_rpc::{Client, Request, Text};

use crate::args::ExpelArgs;
use crate::prompt;

const POLL: Duration = Duration::from_millis(500);

/// Time in which the voters have elected a leader and moved a vote.
const PATIENCE: Duration = Duration::from_mins(1);

/// Bytes of standard input that are read. A key has 44.
const KEY_INPUT: u64 = 1024;

const RECOVER: &str = "villein voters recover";

pub(crate) fn run(args: &ExpelArgs, out: &mut impl Write) -> Outcome {
    let (step, rest) = args.words.split_first().map_or((&b"list"[..], &[][..]), |(step, rest)| (step, rest));
    let misuse = match (step, rest.len()) {
        (b"seal", _) | (b"list" | b"install" | b"use" | b"finish" | b"cancel", 0) => None,
        (b"install", _) => {
            Some("expel install reads the key from standard input, because every user can see arguments.")
        }
        (b"list" | b"use" | b"finish" | b"cancel", _) => Some("Only expel seal takes names."),
        _ => {
            Some("The step must be seal, install, use, finish or cancel. Begin with: villein expel seal HOST")
        }
    };
    if misuse.is_some() {
        return Err(Failure::Misuse(misuse));
    }
    let key = if step == b"install" { read_key()? } else { Text::default() };
    let request = Expel {
        step: step.into(),
        names: rest.iter().flat_map(names).collect(),
        key,
        ignored: names(&args.ignore).collect(),
        is_forced: args.force && step != b"list",
        is_confirmed: args.yes,
    };
    let reply = ask(&mut connect(&args.rpc)?.patient(), request)?;
    if step == b"list" {
        return Ok(out.write_all(rows(&reply).as_bytes())?);
    }
    if !reply.is_done {
        return Err(Failure::Message(obstacles(step, &reply).into_bytes()));
    }
    if reply.needs_recovery && step == b"seal" {
        warn(&format!(
            "Warning: the other voters have no quorum, so duties stop and the store is unavailable. After the last step, run '{RECOVER}'."
        ));
    }
    Ok(writeln!(out, "{}", result(step, &reply))?)
}

fn names(list: &Text) -> impl Iterator<Item = Text> {
    list.split(|byte| *byte == b',').map(<[u8]>::trim_ascii).filter(|name| !name.is_empty()).map(Text::from)
}

fn read_key() -> io::Result<Text> {
    let mut text = Vec::new();
    if io::stdin().is_terminal() {
        text = prompt::read_secret(|| warn("Paste the new key, and press Enter. It will not be shown."))?;
    } else {
        io::stdin().take(KEY_INPUT).read_to_end(&mut text)?;
    }
    Ok(text.trim_ascii().into())
}

/// Repeats the request while it waits only for the voters.
fn ask(client: &mut Client, request: Expel) -> Result<Expelled, Failure> {
    let (request, began, mut is_shown) = (Request::Expel(request), Instant::now(), false);
    loop {
        let reply: Expelled = client.call(&request).map_err(failed("Error"))?;
        if reply.awaits.is_empty() || !reply.hosts.is_empty() || began.elapsed() > PATIENCE {
            return Ok(reply);
        }
        if !std::mem::replace(&mut is_shown, true) {
            warn(&format!("Waiting for {}...", escape::line(&reply.awaits)));
        }
        thread::sleep(POLL);
    }
}

fn rows(reply: &Expelled) -> String {
    let width = reply.hosts.keys().map(|name| escape::line(name).chars().count()).max().unwrap_or(0);
    let row =
        |(name, state): (&Text, &Text)| format!("{:width$}  {}\n", escape::line(name), escape::line(state));
    reply.hosts.iter().map(row).collect()
}

fn obstacles(step: &[u8], reply: &Expelled) -> String {
    if reply.hosts.is_empty() && reply.awaits.is_empty() {
        return format!(
            "Nothing has changed, because the other voters have no quorum. From the seal until '{RECOVER}', no duty would run on their \
             side, and they may lack the last writes, or all.\nIf you can, move the votes first with 'villein voters set'. Otherwise save the keys \
             with 'villein kv export', and pass -yes on each host."
        );
    }
    if reply.hosts.is_empty() {
        return format!(
            "Nothing has changed: still waiting for {}. See 'villein voters', and repeat this step. To go on regardless, pass -force.",
            escape::line(&reply.awaits)
        );
    }
    let remedy = match step {
        b"cancel" => {
            return format!(
                "Nothing has changed, because it is too late. Go on with 'villein expel use'.\n\n{}",
                rows(reply).trim_end()
            );
        }
        b"seal" => "Correct that, and repeat this step.",
        b"install" => "Each must answer, and have taken the step 'seal'.",
        b"use" => "Each must answer, and have taken the step 'install'.",
        _ => "Each must answer, and have taken the step 'use'.",
    };
    format!(
        "Nothing has changed, because these hosts are not ready:\n\n{}\n{remedy} To lock some out instead, pass -ignore=NAME,... to each step.",
        rows(reply)
    )
}

fn result(step: &[u8], reply: &Expelled) -> String {
    let stolen = escape::line(listed(&reply.names).as_bytes()).into_owned();
    let next = |done: &str, step: &str| {
        format!("{done} When all hosts have taken this step, run 'villein expel {step}' on each.")
    };
    match step {
        b"seal" if stolen.is_empty() => next("This host is sealed.", "install"),
        b"seal" => next(&format!("This host is sealed against {stolen}."), "install"),
        b"install" => next("This host has the new key.", "use"),
        b"use" => next("This host encrypts with the new key.", "finish"),
        b"cancel" => "This host is not sealed, and accepts the old key.".to_owned(),
        _ => {
            let recovery = reply.needs_recovery.then(|| RECOVER.to_owned());
            let removals =
                reply.names.iter().map(|name| format!("villein force-leave -prune {}", escape::line(name)));
            let commands: Vec<String> =
                recovery.into_iter().chain(removals).chain(["villein token".to_owned()]).collect();
            format!(
                "This host has only the new key. When all hosts have finished, replace the secrets in the store and the join \
                 tokens, and run on one host:\n\n    {}",
                commands.join("\n    ")
            )
        }
    }
}
