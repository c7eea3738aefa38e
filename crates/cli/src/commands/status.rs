//! `status`: shows the health of the cluster, or of one member, service or duty.

pub(super) mod sites;
mod summary;

use std::io::Write;

use unicode_width::UnicodeWidthStr;
use villein_agent::ops::status;
use villein_client::{Failure, Outcome, connect_without_secrets, failed, warn};
use villein_config::lint::command::quoted;
use villein_core::time::Instant;
use villein_model::io::Clock;
use villein_model::status_items::title;
use villein_model::text::escape;
use villein_model::text::time::time_text;
use villein_rpc::response::{Status, StatusFault, StatusItem, StatusList, refusal, verdict};
use villein_rpc::{Client, RpcError, Text};

use super::subject::Subject;
use super::{Format, output_format, suggest};
use crate::args::AskArgs;
use crate::terminal::{Colour, Terminal};

/// Exit status if health is unknown: no agent responds, its view of the cluster is unreliable, or the usage is wrong.
pub(crate) const UNKNOWN: u8 = 2;

/// Columns up to which the items of a list share a line.
const LINE_WIDTH: usize = 120;

/// Most items in a list of a service or duty, which may have thousands of instances.
const SUBJECT_ITEMS: usize = 15;

const ASKING: &str = "Error querying the agent";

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
    let mut client = connect_without_secrets(&args.rpc)?.patient();
    let (mut worst, whole) = (0, [Text::default()]);
    for (number, node) in if args.words.is_empty() { &whole[..] } else { &args.words }.iter().enumerate() {
        let status = match client.status(node.clone()) {
            Err(RpcError::Refused(why)) if why == refusal::UNSUPPORTED_COMMAND => {
                return Err(
                    b"This agent does not support 'status', because it is Serf. Use 'villein members'."
                        .to_vec()
                        .into(),
                );
            }
            Err(error @ RpcError::Refused(_)) if !node.is_empty() => {
                let status = of_subject(&mut client, node, error)?;
                if format == Format::Text { shortened(status) } else { status }
            }
            answer => answer.map_err(failed(ASKING))?,
        };
        let text = match format {
            Format::Json => status::json(&status),
            Format::Text => {
                "\n".repeat(number.min(1))
                    + &text(&status, !node.is_empty(), terminal.unwrap_or(Terminal::PLAIN))
                    + &pointer_to_doctor(&status, node)
            }
        };
        out.write_all(text.as_bytes())?;
        let known = [verdict::WELL, verdict::FAULTS].iter().position(|known| status.verdict == *known);
        worst = worst.max(known.map_or(UNKNOWN, |status| status as u8));
    }
    Ok(worst)
}

/// The status of a service or duty, after the agent has refused its name as that of a member.
fn of_subject(client: &mut Client, name: &Text, refusal: RpcError) -> Result<Status, Failure> {
    // The agent may have had another reason, which a service of the same name must not hide.
    if !client.members().is_ok_and(|members| members.iter().all(|member| member.name != *name)) {
        return Err(failed(ASKING)(refusal));
    }
    if let Some(subject) = Subject::fetch(client, name).map_err(failed(ASKING))? {
        return Ok(subject.status());
    }

    suggest::propose(client, std::slice::from_ref(name));
    Err(Failure::Message(format!("{ASKING}: {refusal}\nNo service or duty has that name either.").into()))
}

/// Shortens the status of a service or duty to about a screen.
fn shortened(mut status: Status) -> Status {
    status.faults = summary::folded(&status.faults);
    for list in status.lists.iter_mut().filter(|list| list.items.len() > SUBJECT_ITEMS) {
        let omitted = list.items.split_off(SUBJECT_ITEMS - 1).len();
        let name = format!("{omitted} more").into();
        list.items.push(StatusItem { name, text: "(-format=json lists all)".into(), at: 0 });
    }
    status
}

/// The last line of a status with problems, whose text has neither remedies nor codes.
fn pointer_to_doctor(status: &Status, name: &Text) -> String {
    if status.faults.is_empty() {
        return String::new();
    }
    let argument = if name.is_empty() { String::new() } else { format!(" {}", quoted(&escape::line(name))) };
    format!("\nRun 'villein doctor{argument}' for the remedy and the code of each problem.\n")
}

fn text(status: &Status, is_member: bool, terminal: Terminal) -> String {
    let colour = (status.verdict != verdict::WELL).then_some(Colour::Bad);
    let mut text = terminal.paint(&escape::line(&status.headline), colour) + "\n";
    let faults = if is_member { status.faults.clone() } else { summary::folded(&status.faults) };
    if !status.faults.is_empty() {
        text += &(terminal.table(&faults.iter().flat_map(rows).collect::<Vec<_>>()) + "\n");
    }
    if is_member {
        return status.lists.iter().fold(text, |text, list| text + &block(list, status, terminal));
    }
    // Sites come first, because they are what users see. Recent changes appear only in the web UI and in the view of one member.
    let others =
        status.lists.iter().filter(|list| list.title != title::SITES && list.title != title::CHANGES);
    sites::list(status)
        .iter()
        .chain(others)
        .enumerate()
        .fold(text, |text, (number, list)| text + if number == 0 { "\n" } else { "" } + &line(list, status))
}

/// The row of a problem, and below it what explains the problem.
fn rows(fault: &StatusFault) -> Vec<Vec<(String, Option<Colour>)>> {
    let (severity, colour) = match fault.weight.as_bytes() {
        b"bad" => ("critical", Colour::Bad),
        summary::EFFECT => ("  effect", Colour::Odd),
        _ => ("warning", Colour::Odd),
    };
    let mut rows = vec![vec![
        (severity.to_owned(), Some(colour)),
        (fault.subject.to_string(), None),
        (fault.text.to_string(), None),
    ]];

    // An effect stands below its cause, which says enough.
    if !fault.explanation.is_empty() && *fault.weight != *summary::EFFECT {
        let note = format!("(no new notification: {})", fault.explanation);
        rows.push(vec![(String::new(), None), (String::new(), None), (note, None)]);
    }
    rows
}

/// A summary of a list: in one line if that fits, or else with a line for each item.
fn line(list: &StatusList, status: &Status) -> String {
    let title = escape::line(&list.title);
    let describe = |item: &StatusItem| {
        let gap = match &*title {
            title::OUT_OF_SERVICE => ", ",
            // A note is a problem, whose subject is a column and not the start of a sentence.
            title::NOTES => "  ",
            _ => " ",
        };
        format!("{}{}{gap}{}", time(item, status), item.name, item.text)
    };
    let services = (title == title::SERVICES).then(|| summary::services(&list.items)).flatten();
    let items = services.unwrap_or_else(|| summary::first(list.items.iter().map(describe)));
    let items: Vec<_> = items.iter().map(|item| escape::line(item.as_bytes())).collect();
    let joined = format!("{title}: {}", items.join("; "));
    if joined.width() <= LINE_WIDTH {
        return joined + "\n";
    }
    format!("{title}: {}\n", items.join(&format!("\n{}", " ".repeat(title.width() + 2))))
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

#[cfg(test)]
mod tests {
    use super::*;
    use villein_rpc::response::SiteStatus;

    fn list(title: &str, count: usize, text: impl Fn(usize) -> &'static str) -> StatusList {
        let item = |at| StatusItem { name: format!("name{at}").into(), text: text(at).into(), at: 0 };
        StatusList { title: title.into(), items: (0..count).map(item).collect() }
    }

    #[test]
    fn services_are_sorted_by_health_and_summarised() {
        let shown = |count, text: fn(usize) -> &'static str| {
            line(&list(title::SERVICES, count, text), &Status::default())
        };
        assert_eq!(
            shown(2, |at| ["2/2 healthy", "0/0 healthy"][at]),
            "Services: name1 0/0 healthy; name0 2/2 healthy\n"
        );
        assert_eq!(shown(40, |_| "10/10 healthy"), "Services: 40 healthy (400/400 instances)\n");
        assert_eq!(shown(1, |_| "well on\na"), "Services: name0 well on\\na\n", "another release");
        let outage = |at| match at {
            0 => "10/10 healthy",
            30 => "6/10 healthy",
            39 => "0/10 healthy",
            _ => "9/10 healthy",
        };
        let expected = "\
Services: 1 down, 38 partly healthy, 1 healthy (349/400 instances)
          worst: name39 0/10, name30 6/10, name1 9/10, name2 9/10, name3 9/10 and 34 more
";
        assert_eq!(shown(40, outage), expected);
    }

    #[test]
    fn sites_come_first() {
        let lists = vec![list(title::SERVICES, 1, |_| "1/1 healthy"), list(title::SITES, 1, |_| "answers")];
        let sites =
            vec![SiteStatus { name: "name0".into(), health: "healthy".into(), ..SiteStatus::default() }];
        let status = Status { headline: "Fine.".into(), lists, sites, ..Status::default() };
        assert_eq!(
            text(&status, false, Terminal::PLAIN),
            "Fine.\n\nSites: name0 answers\nServices: name0 1/1 healthy\n"
        );
    }

    #[test]
    fn large_service_fits_a_screen() {
        let lists = vec![list("Instances", 1000, |_| "healthy")];
        let status = Status { faults: vec![StatusFault::default(); 900], lists, ..Status::default() };
        let shown = text(&shortened(status), true, Terminal::PLAIN);
        assert!(
            shown.lines().count() <= 40 && shown.contains("881 more") && shown.contains("986 more"),
            "{shown}"
        );
    }

    #[test]
    fn large_cluster_fits_a_screen_and_shows_every_kind_of_problem() {
        let fault = |weight: &str, kind: &str, at: usize| StatusFault {
            weight: weight.into(),
            kind: kind.into(),
            subject: format!("{kind}{at}").into(),
            hosts: vec![Text::default(); if at == 2500 { 9 } else { 1 }],
            ..StatusFault::default()
        };
        let kinds = [
            ("bad", "unavailable", 5000),
            ("bad", "quorum", 1),
            ("odd", "service", 3000),
            ("odd", "clock", 1),
        ];
        let faults = kinds
            .into_iter()
            .flat_map(|(weight, kind, count)| (0..count).map(move |at| fault(weight, kind, at)));
        let lists = vec![
            list(title::OUT_OF_SERVICE, 2000, |_| "drained 5 s ago"),
            list(title::SERVICES, 5000, |_| "0/20 healthy"),
        ];
        let status = Status { faults: faults.collect(), lists, ..Status::default() };
        let shown = text(&status, false, Terminal::PLAIN);
        assert!(shown.lines().count() <= 35 && shown.lines().all(|line| line.len() <= LINE_WIDTH), "{shown}");
        let parts = [
            "critical  4992 more",
            "quorum0",
            "service2500",
            "service0",
            "warning   2992 more",
            "clock0",
            "1993 more",
            "5000 down",
        ];
        assert!(parts.map(|part| shown.find(part).expect(part)).is_sorted(), "{shown}");
        assert_eq!(status::json(&status).matches("\"subject\"").count(), 8002);
        assert!(text(&status, true, Terminal::PLAIN).contains("service2999"));
    }
}
