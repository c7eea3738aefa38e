//! `init` and `voters`: create the store, and list, choose or recover its voters.
//!
//! A change is made by the cluster, and goes on if the command is interrupted. Progress and questions go to stderr, so that
//! stdout has only the token or the list.

mod listing;
mod removal;
mod web_ui;

pub(super) use self::removal::{await_removal, managed};

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

use villein_client::{Failure, Outcome, connect, connect_without_secrets, failed, margin, warn};
use villein_model::join_token::JoinToken;
use villein_model::render;
use villein_model::text::escape;
use villein_rpc::voters::{ChangeVoters, VOTERS_UNKNOWN, Voters, VotersChanged, intent};
use villein_rpc::{Client, Request, RpcError, Text};

use super::waiting::poll_pause;
use super::{Format, enrollment, output_format, succeed, token};
use crate::args::{InitArgs, VotersArgs};

/// Time for which an agent that has just started may not know the voters.
const DISCOVERY_WAIT: Duration = Duration::from_secs(5);

/// Time for which a change may stay at one step, unless that step has a known end.
const PATIENCE: Duration = Duration::from_mins(1);

const RESET: &str = "This host will leave its cluster. It will discard all its logs of the store, including those that were set aside,\n\
    its join token, and the key that 'villein init' or 'villein join' has stored. Its duties will stop.";

const LAST_COPY: &str = "Warning: no other live host is known to have a copy of the store that is as new as this host's.\n\
    To keep its keys, first run 'villein kv export -log=/var/lib/villein/snapshot.store/log'.";

pub(crate) fn init(args: &InitArgs, out: &mut impl Write) -> Outcome {
    let mut client = connect(&args.rpc)?;
    let request = |client: &mut Client| change(client, "init", Vec::new(), "Error initializing the cluster");
    let mut voters = fetch(&mut client)?;
    let is_new = voters.store.is_empty();
    if is_new {
        if request(&mut client)?.needs_key {
            client = enrollment::ensure_key(&args.rpc)?;
            warn("Created the cluster's encryption key.");
            fetch(&mut client)?;
            request(&mut client)?;
        }
        voters = settle(&mut client)?;
    } else {
        warn("This cluster is already initialized.");
    }
    let token = token::fetch(&mut client)?;
    let names: Vec<Text> =
        voters.voters.into_iter().filter(|voter| voter.role != "learner").map(|voter| voter.node).collect();
    warn(&format!("Voters: {}", listing::names(&names)));
    for url in web_ui::urls(client) {
        warn(&format!("Web UI: {url}"));
    }
    warn(
        "To add a host, run 'villein join -token-file=-' on it, and paste this token. It is as secret as the key.",
    );
    if let Ok(token) = JoinToken::decode(token.as_bytes()) {
        warn(&format!(
            "It works while a member is at {}. Otherwise, add a member's address to that command.",
            enrollment::addresses(&token)
        ));
    }
    token::print(&token, out)?;
    succeed(args.detailed_exitcode && is_new)
}

pub(crate) fn run(args: &VotersArgs, out: &mut impl Write) -> Outcome {
    let format = output_format(&args.format)?;
    let (action, rest) =
        args.words.split_first().map_or((&b"list"[..], &[][..]), |(action, rest)| (action, rest));
    let names = rest.iter().flat_map(|word| word.split(|byte| *byte == b',')).map(<[u8]>::trim_ascii);
    let names: Vec<Text> = names.filter(|name| !name.is_empty()).map(Text::from).collect();
    let misuse = match (action, names.len()) {
        _ if args.from.as_ref().is_some_and(|host| host.is_empty() || action != b"recover") => {
            Some("-from is for voters recover, and takes the name of a host.")
        }
        (b"list" | b"dismiss" | b"recover" | b"reset", _) if args.detailed_exitcode => {
            Some("-detailed-exitcode is for voters set and voters auto.")
        }
        (b"set", 1 | 3 | 5 | 7) | (b"list" | b"auto" | b"dismiss" | b"recover" | b"reset", 0) => None,
        (b"set", _) => Some("voters set takes 1, 3, 5 or 7 names, as in: villein voters set a,b,c"),
        (b"list" | b"auto" | b"dismiss" | b"recover" | b"reset", _) => Some("Only voters set takes names."),
        _ => Some("The action must be set, auto, dismiss, recover or reset."),
    };
    if misuse.is_some() {
        return Err(Failure::Misuse(misuse));
    }
    let mut client = if action == b"list" { connect_without_secrets(&args.rpc) } else { connect(&args.rpc) }?;
    let reports_change = args.detailed_exitcode
        && BTreeSet::from_iter(&fetch(&mut client)?.pinned) != BTreeSet::from_iter(&names);
    let voters = match action {
        b"list" => fetch(&mut client)?,
        b"reset" => {
            confirm(&reset_consequences(&mut client), "Reset this host?", args.yes)?;
            enrollment::reset(&args.rpc)?;
            return Ok(writeln!(
                out,
                "This host is alone now. Run 'villein join -token-file=-' or 'villein init'."
            )?);
        }
        b"dismiss" => {
            change(&mut client, "dismiss", Vec::new(), "Error dismissing the difference")?;
            return Ok(writeln!(
                out,
                "Dismissed. 'villein status' reports it again if the copies still differ."
            )?);
        }
        b"recover" => recover(&mut client, args).and_then(|()| settle(&mut client))?,
        _ => {
            change(
                &mut client,
                if names.is_empty() { "auto" } else { "set" },
                names,
                "Error changing the voters",
            )?;
            settle(&mut client)?
        }
    };
    let text = match format {
        Format::Text => listing::text(&voters),
        Format::Json => format!("{:#}\n", render::voters::json(&voters)),
    };
    out.write_all(text.as_bytes())?;
    let has_leader = voters.store.is_empty() || !voters.leader.is_empty();
    if has_leader && voters.tolerates >= 0 { succeed(reports_change) } else { Err(Failure::AlreadyReported) }
}

fn reset_consequences(client: &mut Client) -> String {
    let margin = margin::ask(client, intent::LEAVE, false).ok().flatten().unwrap_or_default();
    let quorum = (!margin.warning.is_empty()).then(|| format!("Warning: {}", escape::line(&margin.warning)));
    let copy = margin.has_last_copy.then(|| LAST_COPY.to_owned());
    [RESET.to_owned()].into_iter().chain(quorum).chain(copy).collect::<Vec<_>>().join("\n\n")
}

fn recover(client: &mut Client, args: &VotersArgs) -> Outcome {
    const FAILED: &str = "Error recovering the quorum";
    let source = args.from.clone().unwrap_or_default();
    let request = ChangeVoters { action: "recover".into(), source, ..ChangeVoters::default() };
    let plan = client.change_voters(request.clone()).map_err(failed(FAILED))?;
    confirm(&listing::recovery(&plan), "Recover the quorum?", args.yes)?;

    let confirmed = ChangeVoters { names: plan.lost, is_confirmed: true, ..request };
    if client.change_voters(confirmed).map_err(failed(FAILED))?.is_done {
        return Ok(());
    }
    Err(format!(
        "{FAILED}: more voters have stopped answering, so nothing has changed. Run the command again."
    )
    .into_bytes()
    .into())
}

fn confirm(consequences: &str, question: &str, is_confirmed: bool) -> Outcome {
    warn(consequences);
    let mut answer = String::new();
    if !is_confirmed {
        write!(io::stderr(), "\n{question} Type 'yes': ")?;
        if io::stdin().read_line(&mut answer)? == 0 {
            warn("");
        }
    }
    if is_confirmed || answer.trim() == "yes" {
        Ok(())
    } else {
        Err(b"Nothing has changed. Type 'yes', or pass -yes.".to_vec().into())
    }
}

/// Waits until the voters are as they should be, and shows each step.
fn settle(client: &mut Client) -> Result<Voters, Failure> {
    let began = Instant::now();
    let (mut shown, mut since) = (Text::default(), began);
    loop {
        let voters = fetch(client)?;
        if voters.change.is_empty() && !voters.leader.is_empty() {
            return Ok(voters);
        }
        if voters.change != shown && !voters.change.is_empty() {
            warn(&listing::progress(&voters));
            shown = voters.change;
        }
        if voters.seconds > 0 {
            since = Instant::now();
        } else if since.elapsed() > PATIENCE {
            let why = if voters.leader.is_empty() {
                "the store has no leader".into()
            } else {
                escape::line(&shown)
            };
            return Err(format!(
                "The change is stored, but not complete: {why}. It continues; see 'villein status'."
            )
            .into_bytes()
            .into());
        }
        thread::sleep(poll_pause(began.elapsed()));
    }
}

fn fetch(client: &mut Client) -> Result<Voters, Failure> {
    let began = Instant::now();
    loop {
        match client.call(&Request::Voters) {
            Err(RpcError::Refused(why)) if why == VOTERS_UNKNOWN && began.elapsed() < DISCOVERY_WAIT => {
                thread::sleep(poll_pause(began.elapsed()));
            }
            result => return result.map_err(failed("Error querying the agent")),
        }
    }
}

fn change(client: &mut Client, action: &str, names: Vec<Text>, what: &str) -> Result<VotersChanged, Failure> {
    client
        .change_voters(ChangeVoters { action: action.into(), names, ..ChangeVoters::default() })
        .map_err(failed(what))
}
