//! `doctor`: has agents test the network between them, and prints each problem with its remedy. Given a service or
//! a duty, it explains that instead.

mod security;

use std::io::Write;

use serde::Serialize;
use villein_agent::ops::status::severity_name;
use villein_client::{Failure, Outcome, connect_without_secrets, failed};
use villein_model::status_items::FindingLine;
use villein_model::text::escape;
use villein_rpc::response::Finding;
use villein_rpc::{Client, RpcError, Text};

use super::subject::Subject;
use super::{Format, output_format, suggest};
use crate::args::DoctorArgs;
use crate::terminal::{Colour, Terminal};
use crate::wrap::wrap;

pub(crate) fn run(doctor: &DoctorArgs, terminal: Option<Terminal>, out: &mut impl Write) -> Outcome {
    let args = &doctor.ask;
    if doctor.security {
        return security::run(args, terminal, out);
    }

    let format = output_format(&args.format)?;
    let mut client = connect_without_secrets(&args.rpc)?.patient();
    let asking = "Error querying the agent";
    let (hosts, subjects) = split_names(&mut client, &args.words).map_err(failed(asking))?;

    // A request without names would test the whole cluster.
    let findings = if hosts.is_empty() && !subjects.is_empty() {
        Vec::new()
    } else {
        client.doctor(hosts.clone()).map_err(failed(asking))?
    };
    if !hosts.is_empty() {
        suggest::propose(&mut client, &hosts);
    }

    for subject in &subjects {
        match format {
            Format::Text => writeln!(out, "{}", subject.diagnosis(terminal))?,
            Format::Json => out.write_all(shown(&subject.findings(), format, terminal).as_bytes())?,
        }
    }
    out.write_all(shown(&findings, format, terminal).as_bytes())?;

    let is_well =
        findings.iter().all(|finding| finding.weight == "note") && subjects.iter().all(Subject::is_healthy);
    if is_well && matches!(format, Format::Text) {
        let has_remarks = findings.iter().any(|finding| finding.code == "config-warning");
        writeln!(out, "Nothing {}is wrong.", if has_remarks { "else " } else { "" })?;
    }
    if is_well { Ok(()) } else { Err(Failure::AlreadyReported) }
}

/// Separates the services and duties from the names that are left to the agent. The name of a member always means that member.
fn split_names(client: &mut Client, names: &[Text]) -> Result<(Vec<Text>, Vec<Subject>), RpcError> {
    let members = if names.is_empty() { Vec::new() } else { client.members()? };
    let mut hosts = Vec::new();
    let mut subjects = Vec::new();

    for name in names {
        if !name.is_empty()
            && members.iter().all(|member| member.name != *name)
            && let Some(subject) = Subject::fetch(client, name)?
        {
            subjects.push(subject);
        } else {
            hosts.push(name.clone());
        }
    }
    Ok((hosts, subjects))
}

/// A line for each finding.
pub(super) fn shown(findings: &[Finding], format: Format, terminal: Option<Terminal>) -> String {
    match format {
        Format::Text => text(findings, terminal),
        Format::Json => findings.iter().map(json).collect::<Vec<_>>().concat(),
    }
}

/// What the findings of a series have in common: the severity and the code.
fn series_of(finding: &Finding) -> (&[u8], Vec<&[u8]>) {
    if !finding.code.is_empty() {
        return (&finding.weight, vec![&finding.code]);
    }

    // `why` sends no codes, so take the remedy without the names in its commands.
    if finding.remedy.is_empty() {
        return (&finding.weight, vec![&finding.what]);
    }
    let words = finding.remedy.split(|byte| *byte == b' ');
    // A name is the last argument, so it has the closing quote.
    (&finding.weight, words.filter(|word| !word.contains(&b'\'')).collect())
}

/// Replaces all but the first few findings of a long series by one line, as for a hundred failed hosts.
fn shortened(findings: &[Finding]) -> Vec<Finding> {
    const SHOWN: usize = 3;
    const MANY: usize = 8;
    let mut series = std::collections::BTreeMap::<_, Vec<&Finding>>::new();
    for finding in findings {
        series.entry(series_of(finding)).or_default().push(finding);
    }
    let line = |finding: &Finding| {
        let alike = &series[&series_of(finding)];
        let place = alike.iter().take(SHOWN + 1).position(|other| std::ptr::eq(*other, finding));
        match place {
            _ if alike.len() <= MANY => Some(finding.clone()),
            Some(SHOWN) => Some(Finding {
                node: format!("{} more", alike.len() - SHOWN).into(),
                what: "like these; use -format=json to list them".into(),
                remedy: "".into(),
                ..finding.clone()
            }),
            place => place.map(|_| finding.clone()),
        }
    };
    findings.iter().filter_map(line).collect()
}

fn text(findings: &[Finding], terminal: Option<Terminal>) -> String {
    indented(findings, "", terminal)
}

/// The text of findings, each after this indent.
pub(super) fn indented(findings: &[Finding], indent: &str, terminal: Option<Terminal>) -> String {
    lines(&shortened(findings), indent, terminal)
}

/// A pipe gets one line for each finding, so that `grep` finds all of it.
fn lines(findings: &[Finding], indent: &str, terminal: Option<Terminal>) -> String {
    let mut text = String::new();
    for Finding { weight, node, what, remedy, code } in findings {
        let [node, what, remedy] = [node, what, remedy].map(|text| escape::line(text));
        let FindingLine { is_of_cluster, sentence: what } = FindingLine::decode(&what);
        let node = if is_of_cluster { "cluster" } else { &*node };
        let colour = match weight.as_bytes() {
            b"bad" => Some(Colour::Bad),
            b"odd" => Some(Colour::Odd),
            _ => None,
        };
        let node = terminal.map_or_else(|| node.to_owned(), |terminal| terminal.paint(node, colour));
        let stop = if what.ends_with('?') { "" } else { "." };
        let remedy = if remedy.is_empty() { String::new() } else { format!("{stop} Remedy: {remedy}") };
        let code = if code.is_empty() { String::new() } else { format!(" [{}]", escape::line(code)) };

        let paragraph = [&node, ": ", what, &remedy, &code].concat();
        let width = terminal.map_or(usize::MAX, |_| Terminal::width());
        text.push_str(&wrap(&paragraph, indent, width));
    }
    text
}

/// A finding as a line of JSON.
fn json(finding: &Finding) -> String {
    #[derive(Serialize)]
    struct Line {
        weight: String,
        node: String,
        what: String,
        remedy: String,
        severity: &'static str,
        #[serde(skip_serializing_if = "String::is_empty")]
        code: String,
    }
    let Finding { weight, node, what, remedy, code } = finding;
    let [weight, node, what, remedy, code] = [weight, node, what, remedy, code].map(ToString::to_string);
    let line = Line { weight, node, what, remedy, severity: severity_name(&finding.weight), code };
    serde_json::to_string(&line).expect("texts can be written") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hundred_failed_hosts_take_four_lines() {
        let failed = |at| Finding {
            weight: "bad".into(),
            node: format!("web{at}").into(),
            what: "failed".into(),
            remedy: format!("try 'ping 10.0.0.{at}', then look").into(),
            code: "".into(),
        };
        let other = Finding { remedy: "other".into(), ..failed(0) };
        let text = text(&(1..=120).map(failed).chain([other]).collect::<Vec<_>>(), None);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!((lines.len(), &lines[3][..9], lines[4]), (5, "117 more:", "web0: failed. Remedy: other"));
    }

    #[test]
    fn each_problem_is_one_line() {
        let finding = |weight: &str, remedy: &str| Finding {
            weight: weight.into(),
            node: "web1".into(),
            what: "x\ny".into(),
            remedy: remedy.into(),
            code: "".into(),
        };
        assert_eq!(text(&[finding("bad", "do it")], None), "web1: x\\ny. Remedy: do it\n");
        assert_eq!(text(&[finding("note", "")], None), "web1: x\\ny\n");
        let of_cluster = Finding { what: "cluster: quorum lost".into(), ..finding("bad", "") };
        assert_eq!(text(&[of_cluster], None), "cluster: quorum lost\n");
        let line = "{\"weight\":\"odd\",\"node\":\"web1\",\"what\":\"x\\ny\",\"remedy\":\"\",\"severity\":\"warning\"}\n";
        assert_eq!(json(&finding("odd", "")), line);

        let coded = Finding { code: "host-failed".into(), ..finding("bad", "do it") };
        assert!(json(&coded).ends_with(",\"code\":\"host-failed\"}\n"));
        assert_eq!(text(&[coded], None), "web1: x\\ny. Remedy: do it [host-failed]\n");
    }
}
