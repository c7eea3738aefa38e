//! `status`: shows the health of the cluster or of one member.

use std::io::Write;

use villein_agent::internal::ops::status;
use villein_agent::internal::ops::status::title;
use villein_agent::internal::text::escape;
use villein_agent::internal::text::time::time_text;
use villein_agent::io::Clock;
use villein_core::time::Instant;
use villein_rpc::response::{Status, StatusItem, StatusList, refusal, verdict};
use villein_rpc::{RpcError, Text};

use super::{Failure, Format, Outcome, connect, failed, output_format, suggest, warn};
use crate::args::AskArgs;
use crate::terminal::{Colour, Terminal};

/// Exit status if health is unknown: no agent responds, its view of the cluster is unreliable, or the usage is wrong.
pub(crate) const UNKNOWN: u8 = 2;

pub(crate) fn run(args: &AskArgs, terminal: Option<Terminal>, out: &mut impl Write) -> Outcome {
    match show(args, terminal, out) {
        Ok(0) => Ok(()),
        Ok(status) => Err(Failure::Status(status)),
        Err(Failure::Message(text) | Failure::Remark(text)) => {
            warn(&String::from_utf8_lossy(&text));
            Err(Failure::Status(UNKNOWN))
        }
        Err(other) => Err(other),
    }
}

/// Returns the exit status: the worst of all that were asked for.
fn show(args: &AskArgs, terminal: Option<Terminal>, out: &mut impl Write) -> Result<u8, Failure> {
    let format = output_format(&args.format)?;
    if args.words.iter().any(|word| word.is_empty()) {
        return Err(b"The member name is empty; is a variable not set?".to_vec().into());
    }
    let mut client = connect(&args.rpc)?;
    let (mut worst, whole) = (0, [Text::default()]);
    for (number, node) in if args.words.is_empty() { &whole[..] } else { &args.words }.iter().enumerate() {
        let status = match client.status(node.clone()) {
            Err(RpcError::Refused(why)) if why == refusal::UNSUPPORTED_COMMAND => {
                return Err(b"This agent does not support 'status' (it is Serf or an older release). Use 'villein members'.".to_vec().into());
            }
            Err(error @ RpcError::Refused(_)) if !node.is_empty() => {
                suggest::propose(&mut client, std::slice::from_ref(node));
                return Err(failed("Error querying the agent")(error));
            }
            answer => answer.map_err(failed("Error querying the agent"))?,
        };
        let text = match format {
            Format::Json => status::json(&status),
            Format::Text => {
                "\n".repeat(number.min(1))
                    + &text(&status, !node.is_empty(), terminal.unwrap_or(Terminal::PLAIN))
            }
        };
        out.write_all(text.as_bytes())?;
        let known = [verdict::WELL, verdict::FAULTS].iter().position(|known| status.verdict == *known);
        worst = worst.max(known.map_or(UNKNOWN, |status| status as u8));
    }
    Ok(worst)
}

fn text(status: &Status, is_member: bool, terminal: Terminal) -> String {
    let colour = (status.verdict != verdict::WELL).then_some(Colour::Bad);
    let mut text = terminal.paint(&escape::line(&status.headline), colour) + "\n";
    let faults = status.faults.iter().map(|fault| {
        let (severity, colour) =
            if fault.weight == "bad" { ("critical", Colour::Bad) } else { ("warning", Colour::Odd) };
        vec![
            (severity.to_owned(), Some(colour)),
            (fault.subject.to_string(), None),
            (fault.text.to_string(), None),
        ]
    });
    if !status.faults.is_empty() {
        text += &(terminal.table(&faults.collect::<Vec<_>>()) + "\n");
    }
    if is_member {
        return status.lists.iter().fold(text, |text, list| text + &block(list, status, terminal));
    }
    // Recent changes appear only in the web UI and in the view of one member.
    let lists = status.lists.iter().filter(|list| list.title != title::CHANGES);
    lists
        .enumerate()
        .fold(text, |text, (number, list)| text + if number == 0 { "\n" } else { "" } + &line(list, status))
}

/// A list in one line.
fn line(list: &StatusList, status: &Status) -> String {
    let comma = if list.title == title::OUT_OF_SERVICE { "," } else { "" };
    let items =
        list.items.iter().map(|item| format!("{}{}{comma} {}", time(item, status), item.name, item.text));
    escape::line(format!("{}: {}", list.title, items.collect::<Vec<_>>().join("; ")).as_bytes()).into_owned()
        + "\n"
}

/// A list with a line for each item.
fn block(list: &StatusList, status: &Status, terminal: Terminal) -> String {
    let row = |item: &StatusItem| match item.at {
        0 => vec![(format!("  {}", item.name), None), (item.text.to_string(), None)],
        at => vec![
            (format!("  {}", time_text(clock(at, status))), None),
            (format!("{} {}", item.name, item.text), None),
        ],
    };
    format!(
        "\n{}\n{}\n",
        escape::line(&list.title),
        terminal.table(&list.items.iter().map(row).collect::<Vec<_>>())
    )
}

/// Hour and minute of an item followed by a space; with the date if that is not today.
fn time(item: &StatusItem, status: &Status) -> String {
    let [then, now] = [item.at, status.time].map(|at| time_text(clock(at, status)));
    match then.rsplit_once(':').and_then(|(minute, _)| minute.split_once(' ')) {
        Some((day, minute)) if item.at != 0 && now.starts_with(day) => format!("{minute} "),
        Some((day, minute)) if item.at != 0 => format!("{day} {minute} "),
        _ => String::new(),
    }
}

fn clock(unix_seconds: i64, status: &Status) -> Clock {
    Clock { now: Instant::ORIGIN, unix_seconds, offset_seconds: status.offset }
}
