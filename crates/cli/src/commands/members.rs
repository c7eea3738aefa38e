//! `members`: prints the members of the cluster as a table or as JSON (cli.md 5.3), sorted by name.

mod screen;
mod watch;

use std::io::Write;

use villein_client::{Failure, Outcome, connect_as_serf, failed, warn};
use villein_core::character::{remedy, trimmed};
use villein_core::expression::{Allowance, Extent};
use villein_core::gotext::quote;
use villein_model::render::members;
use villein_model::text::escape;
use villein_model::text::suggest::nearest;
use villein_rpc::Text;
use villein_rpc::request::MemberFilter;
use villein_rpc::response::{Listing, Member, incomplete};

use self::screen::Screen;
use super::{Format, format_named, print_line, serf_format, tag_filter};
use crate::args::MembersArgs;
use crate::output;
use crate::terminal::Terminal;

/// Warning when the agent has lost the other members.
const CUT_OFF: &str =
    "This agent appears to be partitioned from the cluster, so its member list may be wrong.";
/// Warning when the agent still shows members as it knew them before its restart.
const AWAITING: &str = "This agent has just started, and some members have not answered yet.";
/// Warning when the agent has not yet reached the members that it should join.
const ALONE: &str = "This agent has not joined its cluster yet, so it knows no other members.";

/// Statuses of a member.
const STATUSES: &[&str] = &["none", "alive", "leaving", "left", "failed"];

/// `is_classic` says that a terminal gets Serf's columns too.
pub(crate) fn run(
    args: &MembersArgs,
    terminal: Option<Terminal>,
    is_classic: bool,
    out: &mut impl Write,
) -> Outcome {
    let screen = terminal.map(|terminal| Screen::new(terminal, is_classic, args.detailed));
    if args.watch {
        return watch::run(args, screen, out);
    }
    // A line before the JSON would make it invalid.
    if !args.role.is_empty() && format_named(&args.format) != Some(Format::Json) {
        writeln!(out, "Deprecation warning: 'Role' has been replaced with 'Tags'")?;
    }
    let mut tags = tag_filter(&args.tags)?;
    if !args.role.is_empty() {
        tags.insert(Text::from("role"), args.role.clone());
    }
    let (status, advice) = status(&args.status);
    let filter = MemberFilter { tags, status, name: args.name.clone() };
    let mut client = connect_as_serf(&args.rpc)?;
    let Listing { mut members, incomplete } =
        client.members_filtered(filter).map_err(failed("Error retrieving members"))?;
    members.sort_by(|a, b| (&a.name, &a.addr, a.port).cmp(&(&b.name, &b.addr, b.port)));
    let text = match serf_format(&args.format)? {
        Format::Json => members::json(&members).into_bytes(),
        Format::Text => match screen {
            Some(screen) => screen.table(&members, &screen.gone(&members, &args.rpc), None).into_bytes(),
            None => table(&members, args.detailed),
        },
    };
    print_line(out, &[&text])?;
    if let Some(text) = &advice {
        warn(text);
    }
    match &incomplete[..] {
        b"" => Ok(()),
        _ if incomplete == incomplete::LEAVING => {
            Err(Failure::Remark(b"This agent is leaving the cluster, so members may be missing.".to_vec()))
        }
        _ if incomplete == incomplete::CUT_OFF => {
            warn(CUT_OFF);
            Ok(())
        }
        _ if incomplete == incomplete::AWAITING => {
            warn(AWAITING);
            Ok(())
        }
        // A new cluster may have a single member. But if the filter matches no member, the user must not take the empty
        // result for a complete answer.
        _ if members.is_empty() => Err(Failure::Remark(ALONE.as_bytes().to_vec())),
        _ => {
            warn(ALONE);
            Ok(())
        }
    }
}

/// Warning for a command that needs all members, if the member list is incomplete.
pub(super) fn incomplete_warning(incomplete: &[u8]) -> Option<&'static str> {
    match incomplete {
        b"" => None,
        _ if *incomplete == *incomplete::CUT_OFF.as_bytes() => Some(CUT_OFF),
        _ if *incomplete == *incomplete::AWAITING.as_bytes() => Some(AWAITING),
        _ => Some(ALONE),
    }
}

/// Returns the expression for the status, and a warning if it matches no status. Statuses in capitals, or with white
/// space around them, are corrected.
fn status(typed: &Text) -> (Text, Option<String>) {
    let matches = |expr: &[u8]| {
        let mut allowance = Allowance::new(1, expr.len()).expect("one expression is always allowed");
        let compiled = allowance.compile(expr, Extent::Whole);
        // The agent refuses an invalid expression, and gives the reason.
        compiled.map_or(true, |expr| STATUSES.iter().any(|status| expr.is_match(status.as_bytes())))
    };
    if typed.is_empty() || matches(typed) {
        return (typed.clone(), None);
    }
    let text = typed.to_string();
    let words: Vec<String> = text.split('|').map(|word| trimmed(word).to_lowercase()).collect();
    if words.iter().all(|word| STATUSES.contains(&&**word)) {
        let read = words.join("|");
        let told = format!("-status={} is read as {read}.", quote(typed));
        return (Text::from(&*read), Some(told));
    }
    let advice = match (text.chars().find_map(remedy), nearest(&text, STATUSES)) {
        (Some(remedy), _) => format!("; {remedy}."),
        (None, Some(meant)) => format!("; did you mean {meant}?"),
        (None, None) => ".".to_owned(),
    };
    let told = format!(
        "No member can match -status={}. There are alive, leaving, left and failed{advice}",
        quote(typed)
    );
    (typed.clone(), Some(told))
}

/// Table with one row for each member; no newline at the end.
pub(super) fn table(members: &[Member], detailed: bool) -> Vec<u8> {
    let rows: Vec<Vec<u8>> = members.iter().map(|member| escape::piped(&row(member, detailed))).collect();
    output::trim(&output::table(&rows)).to_vec()
}

/// Cells of `-detailed`.
fn versions(Member { delegate_cur, delegate_min, delegate_max, .. }: &Member) -> [String; 2] {
    [
        format!("Protocol Version: {delegate_cur}"),
        format!("Available Protocol Range: [{delegate_min}, {delegate_max}]"),
    ]
}

/// Cells of one member, separated by `|`.
fn row(member: &Member, detailed: bool) -> Vec<u8> {
    let (address, tags) = (members::address(member), output::tag_list(&member.tags));
    let mut row = [&member.name[..], address.as_bytes(), &member.status, &tags].join(&b'|');
    if detailed {
        row.extend(format!("|{}", versions(member).join("|")).bytes());
    }
    row
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::RpcArgs;
    use std::net::TcpListener;
    use std::{io, thread};
    use villein_rpc::{Reply, ResponseHeader};

    fn member(name: &str, addr: &[u8]) -> Member {
        Member {
            name: Text::from(name),
            addr: addr.to_vec(),
            port: 7946,
            status: Text::from("alive"),
            delegate_min: 2,
            delegate_max: 5,
            delegate_cur: 4,
            ..Member::default()
        }
    }

    #[test]
    fn rows() {
        let mut one = member("a|b", &[127, 0, 0, 1]);
        one.tags.insert(Text::from("k"), Text::from("v"));
        assert_eq!(row(&one, false), b"a|b|127.0.0.1:7946|alive|k=v");
        let detailed = b"a|b|127.0.0.1:7946|alive|k=v|Protocol Version: 4|Available Protocol Range: [2, 5]";
        assert_eq!(row(&one, true), detailed);
    }

    #[test]
    fn status_filter_is_normalised_or_gets_a_warning() {
        for (typed, read, told) in [
            ("", "", None),
            ("failed", "failed", None),
            ("(failed|left)", "(failed|left)", None),
            ("fail.*", "fail.*", None),
            ("[", "[", None),
            ("Failed", "failed", Some("-status=\"Failed\" is read as failed.")),
            ("failed ", "failed", Some("-status=\"failed \" is read as failed.")),
            ("LEFT | \u{a0}Failed", "left|failed", Some("")),
            (
                "ali",
                "ali",
                Some("No member can match -status=\"ali\". There are alive, leaving, left and failed"),
            ),
            ("dead", "dead", Some("No member can match -status=\"dead\".")),
            ("faild", "faild", Some("; did you mean failed?")),
            ("“failed”", "“failed”", Some("; write \" instead of “ (U+201C)")),
        ] {
            let (expr, remark) = status(&Text::from(typed));
            assert_eq!(expr, Text::from(read), "{typed}");
            assert_eq!(remark.is_some(), told.is_some(), "{remark:?}");
            assert!(remark.unwrap_or_default().contains(told.unwrap_or_default()), "{typed}");
        }
    }

    #[test]
    fn incomplete_member_list_is_distinguishable() {
        for (incomplete, count, fails) in
            [("", 0, false), ("leaving", 1, true), ("alone", 1, false), ("alone", 0, true)]
        {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port");
            let addr = listener.local_addr().expect("it is bound").to_string();
            let mut bytes = Vec::new();
            ResponseHeader::ok(1).encode(&mut bytes);
            ResponseHeader::ok(2).encode(&mut bytes);
            let members = vec![member("a", &[127, 0, 0, 1]); count];
            Reply::Listing(Listing { members, incomplete: incomplete.into() }).encode(&mut bytes);
            let args = MembersArgs {
                detailed: false,
                format: "text".into(),
                name: Text::default(),
                status: Text::default(),
                role: Text::default(),
                tags: Vec::new(),
                rpc: RpcArgs { rpc_addr: Some(Text::from(&*addr)), rpc_auth: None },
                watch: false,
                ignored: Vec::new(),
            };
            let mut out = Vec::new();
            let outcome = thread::scope(|scope| {
                scope.spawn(|| {
                    let (mut socket, _) = listener.accept()?;
                    socket.write_all(&bytes)?;
                    io::copy(&mut socket, &mut io::sink())
                });
                run(&args, None, false, &mut out)
            });
            assert_eq!(outcome.is_err(), fails, "{incomplete} {count}");
            let expected: &[u8] = if count == 0 { b"\n" } else { b"a  127.0.0.1:7946  alive\n" };
            assert_eq!(out, expected, "what scripts read stays");
        }
    }
}
