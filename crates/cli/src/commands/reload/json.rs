//! The report of `reload` for programs.

use super::{Verdict, diff};
use serde_json::{Value, json};
use std::io::{self, Write};
use villein_model::text::escape;
use villein_rpc::Text;
use villein_rpc::reload::{Change, CheckRun, FileChange, Harm, ReloadReport, SettingChange};

pub(super) fn print(report: &ReloadReport, verdict: Verdict, out: &mut impl Write) -> io::Result<()> {
    let result = match verdict {
        Verdict::Invalid => "invalid",
        Verdict::Harmful => "harmful",
        Verdict::Previewed => "previewed",
        Verdict::Applied => "applied",
        Verdict::Failed => "failed",
    };
    let all = json!({
        "result": result,
        "changed": report.has_changes,
        "applied": report.is_applied,
        "settings": list(&report.settings, setting),
        "changes": list(&report.changes, change),
        "checks": list(&report.checks, check),
        "files": list(&report.files, file),
        "warnings": list(&report.warnings, text),
        "harm": list(&report.harm, harm),
        "failures": list(&report.failures, text),
        "waiting": list(&report.waiting, text),
        "verified": list(&report.verified, text),
        "restored": list(&report.restored, text),
        "recovered": (!report.restored.is_empty()).then_some(report.has_recovered),
    });
    writeln!(out, "{}", escape::json(&all.to_string()))
}

fn list<T>(items: &[T], convert: fn(&T) -> Value) -> Value {
    items.iter().map(convert).collect()
}

fn text(text: &Text) -> Value {
    text.to_string().into()
}

fn text_or_null(value: &Text) -> Value {
    if value.is_empty() { Value::Null } else { text(value) }
}

/// The agent sends the value of a setting as JSON. Hiding a secret in it may have made that invalid.
fn parsed(value: &Text) -> Value {
    serde_json::from_slice(value).unwrap_or_else(|_| text_or_null(value))
}

fn setting(one: &SettingChange) -> Value {
    json!({"key": text(&one.key), "old": parsed(&one.old), "new": parsed(&one.new), "needs_restart": one.needs_restart})
}

fn change(one: &Change) -> Value {
    json!({"kind": text(&one.kind), "name": text(&one.name), "action": text(&one.action), "note": text_or_null(&one.note)})
}

fn check(one: &CheckRun) -> Value {
    json!({"kind": text(&one.kind), "name": text(&one.name), "passed": one.has_passed, "why": text_or_null(&one.why)})
}

fn file(one: &FileChange) -> Value {
    json!({
        "path": text(&one.path),
        "state": text(&one.state),
        "why": text_or_null(&one.why),
        "diff": one.has_contents.then(|| diff::unified(one)),
        "contents": one.has_contents.then(|| text(&one.new)),
        "check": text_or_null(&one.check),
        "check_error": text_or_null(&one.check_error),
    })
}

fn harm(one: &Harm) -> Value {
    json!({"code": text(&one.code), "subject": text_or_null(&one.subject), "text": text(&one.text)})
}
