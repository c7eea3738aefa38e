//! Checks the member filters that commands share: `-name`, `-status`, `-tag` and `-node`.
//!
//! A variable that is not set leaves an empty value, which would mean all members, or all without a tag. Invariant: an
//! empty value never chooses hosts for `exec`, `wait`, `render` or `services`; `members` and `query` keep
//! the meaning of Serf's.

use villein_config::lint::command::quoted;
use villein_config::lint::expression::{self, NOTHING};
use villein_model::text::escape;

use crate::args::is_bare_tag;
use crate::goflags::Rewritten;
use crate::mistyped::is_key;

/// Warnings about the filters; `Err` rejects them.
pub(crate) fn lint(command: &str, line: &Rewritten) -> Result<Vec<String>, String> {
    let acts = matches!(command, "exec" | "wait" | "render" | "services");
    if !acts && !matches!(command, "members" | "query") {
        return Ok(Vec::new());
    }
    let mut remarks = Vec::new();
    for flag in ["name", "status", "tag", "node", "service"] {
        for value in line.values(flag).filter(|value| !is_key(value)).map(escape::line) {
            // The command itself refuses a tag without a key.
            let (key, expr) = match value.find('=') {
                _ if flag != "tag" => ("", &*value),
                Some(at @ 1..) => value.split_at(at + 1),
                None if acts && command != "services" && is_bare_tag(value.as_bytes()) => {
                    return Err(format!(
                        "-tag={value} has no value: write -tag=KEY=REGEX, such as -tag=role={value} or -tag='{value}=.+'."
                    ));
                }
                _ => continue,
            };
            if expr.is_empty() && acts {
                return Err(empty(flag, key));
            }
            if expr.is_empty() && (command, flag) == ("query", "tag") {
                remarks.push(format!(
                    "-tag={key} has an empty expression, which matches all nodes. To select nodes without the tag, write -tag='{key}^$'."
                ));
            }
            let meant = match flag {
                "tag" => expression::glob(expr),
                "name" => expression::meant(expr),
                // `members` has its own advice about statuses.
                "status" if acts => expression::meant(expr),
                _ => None,
            };
            remarks.extend(meant.map(|meant| {
                format!(
                    "{expr} is read as a regular expression: write -{flag}={}.",
                    quoted(&format!("{key}{meant}"))
                )
            }));
        }
    }
    let mut names: Vec<_> = line.values("name").map(String::from_utf8_lossy).collect();
    names.dedup();
    if names.len() > 1 {
        let either = format!("To match any of them, write -name={}.", quoted(&names.join("|")));
        if command == "exec" {
            return Err(format!("-name is given more than once. {either}"));
        }
        remarks.push(format!("Only the last -name is used. {either}"));
    }
    Ok(remarks)
}

/// Refusal of an empty value. `key` is that of a tag, with its `=`.
fn empty(flag: &str, key: &str) -> String {
    let remedy = match flag {
        "tag" => format!("To select hosts without this tag, write -tag='{key}{NOTHING}'"),
        "status" => "To select every status, write -status='.*'".to_owned(),
        _ => format!("To select all hosts, omit -{flag}"),
    };
    format!("-{flag}={key} has an empty value; is a variable not set? {remedy}.")
}
