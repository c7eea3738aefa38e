//! `duties`: lists duties and locks with their holders and standbys, and the voters; or moves a duty.

use std::io::Write;
use std::time::Duration;

use villein_agent::client::drain::AddressLoss;
use villein_client::{Failure, Outcome, connect_without_secrets, failed, warn};
use villein_core::gotext::duration;
use villein_model::render;
use villein_model::text::escape;
use villein_rpc::duties::{DismissMoves, MoveDuty, Moved};
use villein_rpc::response::{Duties, Duty, VoterState};
use villein_rpc::{Client, Request, Text};

use super::waiting::Reminder;
use super::{Format, output_format};
use crate::args::DutiesArgs;
use crate::habits::commands::duty_action;
use crate::output::table;
use crate::persona::Persona;

/// First argument that stands for `-move`.
const MOVE: &str = "move";

pub(crate) fn run(args: &DutiesArgs, persona: Persona, out: &mut impl Write) -> Outcome {
    let format = output_format(&args.format)?;
    if let Some(name) = &args.moved {
        return run_move(args, name, &args.words, format, out);
    }

    let has_verb = persona == Persona::Villein && args.words.first().is_some_and(|word| *word == MOVE);
    let after_verb = if has_verb { args.words[1..].split_first() } else { None };
    if args.to.is_some() {
        let (name, extra) = after_verb.ok_or(Failure::Misuse(Some("-to needs -move=NAME.")))?;
        return run_move(args, name, extra, format, out);
    }

    let mut client = connect_without_secrets(&args.rpc)?;
    if let Some(name) = &args.ended {
        return client.ended(name.clone()).map_err(failed("Error releasing the duty"));
    }
    if let Some(name) = &args.dismiss {
        client
            .perform(&Request::DismissMoves(DismissMoves { name: name.clone() }))
            .map_err(failed("Error dismissing the failovers"))?;
        return Ok(writeln!(out, "Dismissed the failovers of {}.", escape::line(name))?);
    }
    let mut duties = client.duties().map_err(failed("Error querying the agent"))?;

    // A script that lists a duty called "move" must not move another one.
    let is_verb_a_duty = duties.leases.iter().any(|lease| lease.name == MOVE);
    match after_verb {
        Some(_) if is_verb_a_duty => {
            warn(
                "Nothing was moved, because a duty or lock is called 'move'. To move a duty, write -move=NAME.",
            );
        }
        Some((name, extra)) => return run_move(args, name, extra, format, out),
        None if has_verb && !is_verb_a_duty => warn("To move a duty, run 'villein duties move NAME'."),
        None => {}
    }

    let unknown = |name: &&Text| !duties.leases.iter().any(|lease| lease.name == **name);
    let mut are_held = true;
    for name in args.words.iter().filter(unknown) {
        let name = escape::line(name);
        let hint = duty_action(&name).unwrap_or("Run 'villein duties' to list all duties.");
        warn(&format!("No host holds or is waiting for '{name}'. {hint}"));
        are_held = false;
    }
    if !args.words.is_empty() {
        duties.leases.retain(|lease| args.words.contains(&lease.name));
        are_held &= duties.leases.iter().all(|lease| !lease.holders.is_empty());
    }
    let text = match format {
        Format::Text => text(&duties, args.words.is_empty()),
        Format::Json => format!("{:#}\n", render::duties::json(&duties)),
    };
    out.write_all(text.as_bytes())?;
    if are_held { Ok(()) } else { Err(Failure::AlreadyReported) }
}

/// Moves the duty `name`. `extra` has all other arguments, which are refused.
fn run_move(args: &DutiesArgs, name: &Text, extra: &[Text], format: Format, out: &mut impl Write) -> Outcome {
    let misuse = |why| Err(Failure::Misuse(Some(why)));
    if name.is_empty() || args.to.as_ref().is_some_and(|to| to.is_empty()) {
        return misuse("-move or -to has an empty value; is a variable not set?");
    }
    if args.ended.is_some() || !extra.is_empty() {
        return misuse("-move takes neither -ended nor arguments. Name the new leader with -to=HOST.");
    }
    let mut client = connect_without_secrets(&args.rpc)?;
    let request = MoveDuty { name: name.clone(), to: choose_successor(&mut client, name, args)? };
    let duty = escape::line(name).into_owned();
    let _reminder = Reminder::new(move || {
        Some(format!("Waiting for {duty} to stop on its leader, and to start on the next one."))
    });
    let Moved { from, to } = client.move_duty(request).map_err(failed("Error moving the duty"))?;
    let text = match format {
        Format::Json => {
            serde_json::json!({"name": name.to_string(), "from": from.to_string(), "to": to.to_string()})
                .to_string()
        }
        Format::Text => {
            let from = if from.is_empty() { String::new() } else { format!(" from {}", escape::line(&from)) };
            format!("Moved {}{from} to {}.", escape::line(name), escape::line(&to))
        }
    };
    Ok(writeln!(out, "{text}")?)
}

/// The host for a move that keeps the leader's addresses. It is empty if the agent may choose.
fn choose_successor(client: &mut Client, name: &Text, args: &DutiesArgs) -> Result<Text, Failure> {
    let given = args.to.clone().unwrap_or_default();
    let duties = client.duties().map_err(failed("Error moving the duty"))?;

    // The agent explains a duty that is unknown, or has no leader.
    let Some(duty) = duties.leases.iter().find(|duty| duty.name == *name) else { return Ok(given) };
    let Some(leader) = duty.holders.first() else { return Ok(given) };
    let loss = |host: &Text| AddressLoss::of_move(&duties, name, &leader.node, host);

    let candidates = if given.is_empty() { &duty.waiting[..] } else { std::slice::from_ref(&given) };
    let Some(first_loss) = candidates.iter().find_map(loss) else { return Ok(given) };
    if let Some(host) = candidates.iter().find(|host| loss(host).is_none()) {
        return Ok(host.clone());
    }

    let consequence = escape::line(first_loss.consequence().as_bytes()).into_owned();
    let is_allowed = args.force || {
        let status = client.status(Text::default()).map_err(failed("Error moving the duty"))?;
        first_loss.is_accepted(&status)
    };
    if !is_allowed {
        let remedy = "Nothing was moved. Correct its addresses, or add -force if you intend this.";
        return Err(Failure::Message(format!("Error moving the duty: {consequence}. {remedy}").into()));
    }
    warn(&format!("Warning: {consequence}."));
    Ok(candidates[0].clone())
}

fn text(duties: &Duties, with_voters: bool) -> String {
    let list = |names: &[Text]| {
        names.iter().map(|name| escape::line(name).into_owned()).collect::<Vec<_>>().join(", ")
    };
    let mut rows = Vec::new();
    for Duty { name, holders, waiting, why, .. } in &duties.leases {
        let mark = if duties.without_quorum.contains(name) { " (needs no quorum)" } else { "" };
        let name = escape::line(name);
        let waiting = if waiting.is_empty() { String::new() } else { format!("waiting: {}", list(waiting)) };
        if holders.is_empty() {
            rows.push(format!("{name}|nobody|{}{mark}|{waiting}", escape::line(why)).into_bytes());
        }
        for (index, holder) in holders.iter().enumerate() {
            let since = duration(Duration::from_secs(holder.seconds));
            let node = escape::line(&holder.node);
            let waiting = if index == 0 { &*waiting } else { "" };
            let token = if mark.is_empty() { format!(", lease {}", holder.number) } else { String::new() };
            rows.push(format!("{name}|{node}|for {since}{token}{mark}|{waiting}").into_bytes());
        }
    }
    let mut text = String::from_utf8_lossy(&table(&rows)).into_owned();
    if !rows.is_empty() {
        text.push('\n');
    }
    for duty in &duties.leases {
        text.push_str(&render::duties::address_lines(&duty.name, &duties.addresses));
        for stuck in &duty.stuck {
            let [name, node, why] = [&duty.name, &stuck.node, &stuck.why].map(|text| escape::line(text));
            text.extend(["Stuck: ", &name, " on ", &node, ": ", &why, "\n"]);
        }
    }
    if with_voters {
        let votes = duties.voters.iter().filter(|voter| voter.votes);
        let votes: Vec<Text> = votes.map(|voter| voter.node.clone()).collect();
        let named = if votes.is_empty() { "none".to_owned() } else { list(&votes) };
        let count = match (votes.len(), duties.voters.len()) {
            (voting, all) if voting == all => String::new(),
            (voting, all) if voting > all / 2 => format!(" ({voting} of {all} voting)"),
            (voting, all) => format!(" ({voting} of {all} voting: no quorum)"),
        };
        text.extend(["Voters: ", &named, &count, "\n"]);
        for VoterState { node, why, .. } in duties.voters.iter().filter(|voter| !voter.votes) {
            text.extend([&escape::line(node), " does not vote: ", &escape::line(why), "\n"]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_rpc::response::{Holder, Stuck};

    #[test]
    fn duties_are_a_table() {
        let holder = |node: &str| Holder { node: node.into(), number: 7, seconds: 65 };
        let duty = |name: &str, holders: &[&str], waiting: &[&str], why: &str| Duty {
            name: name.into(),
            holders: holders.iter().map(|node| holder(node)).collect(),
            waiting: waiting.iter().map(|node| (*node).into()).collect(),
            why: why.into(),
            stuck: holders
                .iter()
                .skip(1)
                .map(|node| Stuck { node: (*node).into(), why: "no".into() })
                .collect(),
        };
        let voter =
            |node: &str, why: &str| VoterState { node: node.into(), votes: why.is_empty(), why: why.into() };
        let duties = Duties {
            leases: vec![duty("backup", &[], &["a"], "x\ny"), duty("vip", &["a", "b"], &["c", "d"], "")],
            voters: vec![voter("a", ""), voter("b", ""), voter("c", "it is gone")],
            ..Duties::default()
        };
        let expected = "\
backup  nobody  x\\ny               waiting: a
vip     a       for 1m5s, lease 7  waiting: c, d
vip     b       for 1m5s, lease 7  
Stuck: vip on b: no
Voters: a, b (2 of 3 voting)
c does not vote: it is gone
";
        assert_eq!(text(&duties, true), expected);
        assert_eq!(text(&Duties::default(), true), "Voters: none\n");
    }
}
