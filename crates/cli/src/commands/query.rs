//! `query`: asks the cluster, and prints the answers as they arrive, or all together as JSON (cli.md 5.2).
//!
//! The agent reports the end of the query. If the connection is lost before that, the command fails, but the answers so
//! far are printed as usual. Invalid expressions are reported on stderr and are not a failure, so that stdout and the
//! exit status stay as scripts expect them. A failed handler fails the command, except under the name `serf`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use serde::{Serialize, Serializer};
use villein_client::{Failure, Outcome, connect_as_serf, error_text, failed, warn};
use villein_core::expression::{Allowance, Extent, Refusal, anchored};
use villein_core::gotext::quote;
use villein_core::limits::QUERY_EXPRESSIONS_TEXT;
use villein_model::text::escape;
use villein_model::text::gojson::{self, Lossy};
use villein_rpc::request::Query;
use villein_rpc::response::{Member, QueryAnswer};
use villein_rpc::{Client, RpcError, Text};

use super::{Answer, Format, ask, format_named, print_line, shown, tag_filter, unknown_member};
use crate::args::QueryArgs;
use crate::interrupt::end_on_interrupt;
use crate::persona::Persona;
use crate::terminal::Terminal;

pub(crate) fn run(
    args: &QueryArgs,
    persona: Persona,
    terminal: Option<Terminal>,
    out: &mut impl Write,
) -> Outcome {
    let mut query = request(args)?;
    if persona == Persona::Villein {
        query.filter_tags.values_mut().for_each(|expr| *expr = anchored(expr));
    }
    let name = query.name.clone();
    let mut client = connect_as_serf(&args.rpc)?;
    let unknown = || [&b"Invalid format: "[..], &args.format].concat();
    let format = format_named(&args.format).ok_or_else(unknown)?;
    end_on_interrupt(1, b"")?;
    let members = members(&mut client)?;
    let unknown = query.filter_nodes.iter().filter_map(|name| unknown_member(&members, name));
    unknown.chain(invalid_filter_warnings(&query)).for_each(|text| warn(&text));
    // Without acks nobody can tell a member that has nothing to say from one that is not there.
    let asked =
        if args.no_ack || query.timeout < 0 { BTreeSet::new() } else { expected_responders(&query, members) };
    let mut answers = ask(&mut client, query)?;
    let findings = match format {
        Format::Text => print_text((&name, terminal), !args.no_ack, asked, &mut answers, out)?,
        Format::Json => print_json(asked, &mut answers, out)?,
    };
    findings.warnings().iter().for_each(|text| warn(text));
    match findings.lost {
        None if persona == Persona::Villein && !findings.failed.is_empty() => Err(Failure::AlreadyReported),
        None => Ok(()),
        Some(error) => {
            Err(Failure::Remark([b"Error waiting for the query to end: ", &error_text(&error)[..]].concat()))
        }
    }
}

/// Checks everything that can be checked without an agent, in the order that scripts rely on.
fn request(args: &QueryArgs) -> Result<Query, Failure> {
    let filter_tags = tag_filter(&args.tags)?;
    let (name, payload) = match &args.words[..] {
        [] => return Err(Failure::Misuse(Some("A query name must be specified."))),
        [name] => (name, None),
        [name, payload] => (name, Some(payload)),
        _ => {
            let mistake = "Too many command line arguments. Only a name and payload must be specified.";
            return Err(Failure::Misuse(Some(mistake)));
        }
    };
    let relay_factor = u8::try_from(args.relay_factor)
        .map_err(|_| Failure::Message(b"Relay factor must be between 0 and 255".to_vec()))?;
    Ok(Query {
        filter_nodes: args.nodes.clone(),
        filter_tags,
        request_ack: !args.no_ack,
        in_order: true,
        failures: true,
        relay_factor,
        timeout: args.timeout_ns,
        name: name.clone(),
        payload: payload.map(|payload| payload.as_bytes().to_vec()),
    })
}

/// All members. An agent that refuses to list them will refuse the query itself in the same way.
fn members(client: &mut Client) -> Result<Vec<Member>, Failure> {
    match client.members() {
        Ok(members) => Ok(members),
        Err(RpcError::Refused(_)) => Ok(Vec::new()),
        Err(error) => Err(failed("Error sending query")(error)),
    }
}

/// Names of the live members that have to act on a query. Nobody is missed if the expressions are wrong or too costly.
fn expected_responders(query: &Query, members: Vec<Member>) -> BTreeSet<Text> {
    let Some(mut allowance) = Allowance::new(query.filter_tags.len(), QUERY_EXPRESSIONS_TEXT) else {
        return BTreeSet::new();
    };
    let tags = query.filter_tags.iter();
    let compiled = tags.map(|(tag, expr)| Some((tag, allowance.compile(expr, Extent::Part).ok()?)));
    let Some(compiled) = compiled.collect::<Option<Vec<_>>>() else { return BTreeSet::new() };
    let is_asked = |member: &Member| {
        member.status == "alive"
            && (query.filter_nodes.is_empty() || query.filter_nodes.contains(&member.name))
            && compiled.iter().all(|(tag, expr)| expr.is_match(member.tags.get(*tag).map_or(&[], |tag| tag)))
    };
    members.into_iter().filter(is_asked).map(|member| member.name).collect()
}

/// Warnings about expressions that no node can parse. Nodes ignore such a query, and only their own logs say why. An
/// expression that is too costly is not reported, because each node decides that for itself.
fn invalid_filter_warnings(query: &Query) -> Vec<String> {
    let refused = |(tag, expr): (&Text, &Text)| {
        let mut allowance = Allowance::new(1, expr.len()).expect("one expression is always allowed");
        match allowance.compile(expr, Extent::Part) {
            Err(Refusal::Malformed(why)) => {
                let (tag, expr) = (quote(tag), quote(expr));
                Some(format!("No node will answer: the expression {expr} for tag {tag} is none ({why})."))
            }
            Err(Refusal::TooCostly(_)) | Ok(_) => None,
        }
    };
    query.filter_tags.iter().filter_map(refused).collect()
}

/// Findings about the answers.
#[derive(Debug, Default)]
struct Collected {
    /// Error that ended the connection early, if any.
    lost: Option<RpcError>,
    /// Names of the nodes whose responses were truncated.
    cut: Vec<Text>,
    /// Members whose handler failed, with the reason.
    failed: BTreeMap<Text, Text>,
    /// Names of the members that were queried and have not replied.
    silent: BTreeSet<Text>,
}

impl Collected {
    /// Removes the sender of an answer from those that are silent.
    fn hear(&mut self, answer: &Answer) {
        if let Ok(answer) = answer {
            self.silent.remove(answer.from());
        }
    }

    fn warnings(&self) -> Vec<String> {
        let mut remarks = Vec::new();
        if !self.cut.is_empty() {
            let names = names(&self.cut);
            remarks.push(format!("Responses from {names} were too long and are truncated."));
        }
        // Identical failures share a line, because a missing command is usually missing everywhere.
        let mut failed: BTreeMap<&Text, Vec<&Text>> = BTreeMap::new();
        for (name, why) in &self.failed {
            failed.entry(why).or_default().push(name);
        }
        for (why, failed) in failed {
            let why = escape::line(why);
            remarks.push(format!("No answer, because the handler failed ({why}): {}.", names(failed)));
        }
        if !self.silent.is_empty() && self.lost.is_none() {
            remarks.push(format!("No reply before the timeout from: {}.", names(&self.silent)));
        }
        remarks
    }
}

fn names<'a>(names: impl IntoIterator<Item = &'a Text>) -> String {
    names.into_iter().map(|name| quote(name)).collect::<Vec<_>>().join(", ")
}

/// Prints each answer when it arrives, then the totals.
fn print_text(
    (name, terminal): (&[u8], Option<Terminal>),
    with_acks: bool,
    asked: BTreeSet<Text>,
    answers: &mut impl Iterator<Item = Answer>,
    out: &mut impl Write,
) -> Result<Collected, Failure> {
    print_line(out, &[b"Query '", name, b"' dispatched"])?;
    let (mut acks, mut responses) = (0, 0);
    let mut outlook = Collected { silent: asked, ..Collected::default() };
    for answer in answers {
        outlook.hear(&answer);
        match answer {
            Ok(QueryAnswer::Ack { from }) => {
                acks += 1;
                print_line(out, &[b"Ack from '", &shown(&from, terminal), b"'"])?;
            }
            Ok(QueryAnswer::Response { from, payload, is_cut }) => {
                responses += 1;
                let payload = payload.unwrap_or_default();
                let text = payload.strip_suffix(b"\n").unwrap_or(&payload);
                print_line(
                    out,
                    &[b"Response from '", &shown(&from, terminal), b"': ", &shown(text, terminal)],
                )?;
                outlook.cut.extend(is_cut.then_some(from));
            }
            Ok(QueryAnswer::Failure { from, why }) => {
                outlook.failed.insert(from, why);
            }
            Err(error) => outlook.lost = Some(error),
        }
    }
    if with_acks {
        writeln!(out, "Total Acks: {acks}")?;
    }
    writeln!(out, "Total Responses: {responses}")?;
    Ok(outlook)
}

/// Prints all answers together at the end.
fn print_json(
    asked: BTreeSet<Text>,
    answers: &mut impl Iterator<Item = Answer>,
    out: &mut impl Write,
) -> Result<Collected, Failure> {
    let (mut acks, mut responses) = (Vec::new(), BTreeMap::new());
    let mut outlook = Collected { silent: asked, ..Collected::default() };
    for answer in answers {
        outlook.hear(&answer);
        match answer {
            Ok(QueryAnswer::Ack { from }) => acks.push(from),
            Ok(QueryAnswer::Response { from, payload, is_cut }) => {
                outlook.cut.extend(is_cut.then(|| from.clone()));
                responses.insert(from, payload.unwrap_or_default());
            }
            Ok(QueryAnswer::Failure { from, why }) => {
                outlook.failed.insert(from, why);
            }
            Err(error) => outlook.lost = Some(error),
        }
    }
    let names = acks.iter().map(|name| Lossy(name)).collect();
    let total = Totals {
        acks: (!acks.is_empty()).then_some(names),
        responses: Texts(&responses),
        truncated: outlook.cut.iter().map(|name| Lossy(name)).collect(),
        failed: (!outlook.failed.is_empty()).then_some(Texts(&outlook.failed)),
        silent: outlook.silent.iter().map(|name| Lossy(name)).collect(),
    };
    print_line(out, &[gojson::pretty(&total).as_bytes()])?;
    Ok(outlook)
}

/// The last three fields are there only if they hold something. Serf's output does not have them.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Totals<'a> {
    acks: Option<Vec<Lossy<'a>>>,
    responses: Texts<'a, Vec<u8>>,
    /// Names of the nodes whose responses were truncated.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    truncated: Vec<Lossy<'a>>,
    /// Members whose handler failed, with the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    failed: Option<Texts<'a, Text>>,
    /// Names of the members that were queried and have not replied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    silent: Vec<Lossy<'a>>,
}

/// Texts by the names of members.
struct Texts<'a, T>(&'a BTreeMap<Text, T>);

impl<T: AsRef<[u8]>> Serialize for Texts<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, text)| (Lossy(name), Lossy(text.as_ref()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ack(from: &str) -> QueryAnswer {
        QueryAnswer::Ack { from: Text::from(from) }
    }

    fn response(from: &str, payload: &str) -> QueryAnswer {
        let payload = Some(payload.as_bytes().to_vec());
        QueryAnswer::Response { from: Text::from(from), payload, is_cut: false }
    }

    fn cut(from: &str, payload: &str) -> QueryAnswer {
        let payload = Some(payload.as_bytes().to_vec());
        QueryAnswer::Response { from: Text::from(from), payload, is_cut: true }
    }

    #[test]
    fn invalid_tag_regex_gets_a_warning() {
        let of = |tags: &[(&str, &str)]| {
            let filter_tags = tags.iter().map(|&(tag, expr)| (tag.into(), expr.into())).collect();
            invalid_filter_warnings(&Query { filter_tags, ..Query::default() })
        };
        let large = "(a|b)".repeat(3000);
        assert_eq!(of(&[("role", "^w"), ("dc", ""), ("big", &large)]), Vec::<String>::new());
        let told = of(&[("dc", "a(\n"), ("role", "[")]);
        let begins = [
            "No node will answer: the expression \"a(\\n\" for tag \"dc\" is none (",
            "No node will answer: the expression \"[\" for tag \"role\" is none (missing closing ]).",
        ];
        assert_eq!(told.len(), 2);
        assert!(told.iter().zip(begins).all(|(told, begins)| told.starts_with(begins)), "{told:?}");
    }

    fn text_of(with_acks: bool, answers: Vec<Answer>) -> (String, bool) {
        let mut out = Vec::new();
        let lost =
            print_text((b"load", None), with_acks, BTreeSet::new(), &mut answers.into_iter(), &mut out);
        let lost = lost.expect("a vector takes everything").lost.is_some();
        (String::from_utf8(out).expect("the answers are text"), lost)
    }

    #[test]
    fn responses_as_text() {
        let answers = || vec![Ok(ack("alpha")), Ok(response("beta", "a\nb\n\n")), Ok(response("gamma", ""))];
        let lines = "Query 'load' dispatched\nAck from 'alpha'\nResponse from 'beta': a\nb\n\nResponse from 'gamma': \n";
        let expected = format!("{lines}Total Acks: 1\nTotal Responses: 2\n");
        assert_eq!(text_of(true, answers()), (expected.clone(), false));
        let mut broken = answers();
        broken.push(Err(RpcError::Closed));
        assert_eq!(text_of(true, broken), (expected, true));
        let quiet = "Query 'load' dispatched\nTotal Responses: 0\n".to_owned();
        assert_eq!(text_of(false, Vec::new()), (quiet, false));
    }

    #[test]
    fn truncated_responses_are_reported() {
        let answers = || [response("a", "1"), cut("b", "2"), cut("c\n", "3")].into_iter().map(Ok);
        let mut out = Vec::new();
        let of_text = print_text((b"load", None), false, BTreeSet::new(), &mut answers(), &mut out)
            .expect("a vector takes everything");
        let expected = "Responses from \"b\", \"c\\n\" were too long and are truncated.";
        assert_eq!(of_text.warnings(), [expected]);
        let text = "Query 'load' dispatched\nResponse from 'a': 1\nResponse from 'b': 2\nResponse from 'c\n': 3\nTotal Responses: 3\n";
        assert_eq!(String::from_utf8_lossy(&out), text);
        let mut out = Vec::new();
        let of_json =
            print_json(BTreeSet::new(), &mut answers(), &mut out).expect("a vector takes everything");
        assert_eq!(of_json.cut, of_text.cut);
        let end = "  },\n  \"Truncated\": [\n    \"b\",\n    \"c\\n\"\n  ]\n}\n";
        assert!(out.ends_with(end.as_bytes()), "{}", String::from_utf8_lossy(&out));
    }

    #[test]
    fn responses_as_json() {
        let mut out = Vec::new();
        let answers =
            [ack("beta"), ack("alpha"), response("b", "1"), response("a", "\n"), response("b", "2")];
        print_json(BTreeSet::new(), &mut answers.into_iter().map(Ok), &mut out)
            .expect("a vector takes everything");
        let expected = "{\n  \"Acks\": [\n    \"beta\",\n    \"alpha\"\n  ],\n  \"Responses\": {\n    \"a\": \"\\n\",\n    \"b\": \"2\"\n  }\n}\n";
        assert_eq!(String::from_utf8_lossy(&out), expected);
        let mut out = Vec::new();
        print_json(BTreeSet::new(), &mut std::iter::empty(), &mut out).expect("a vector takes everything");
        assert_eq!(out, b"{\n  \"Acks\": null,\n  \"Responses\": {}\n}\n");
    }
}
