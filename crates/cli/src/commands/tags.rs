//! `tags`: changes the tags of the agent itself (cli.md 5.8). A key both set and deleted stays set.

use std::io::Write;

use villein_client::{Failure, Outcome, connect_as_serf, failed, warn};
use villein_config::lint::command::quoted;
use villein_core::character::trimmed;
use villein_core::gotext::quote;
use villein_model::text::escape;
use villein_rpc::request::TagChange;
use villein_rpc::response::TextMap;
use villein_rpc::{RpcError, Text};

use super::tag_map;
use crate::args::TagsArgs;

pub(crate) fn run(args: &TagsArgs, out: &mut impl Write) -> Outcome {
    if args.set.is_empty() && args.delete.is_empty() {
        return Err(Failure::Misuse(None));
    }
    let change = TagChange { tags: tag_map(&args.set)?, delete_tags: args.delete.clone() };
    let mut client = connect_as_serf(&args.rpc)?.patient();
    let mut remarks: Vec<String> =
        change.tags.iter().filter_map(|(key, value)| lint_pair(key, value)).collect();
    if !args.delete.is_empty() {
        // An agent that refuses this refuses the change too, which is then reported.
        let known = client.stats().ok().and_then(|mut stats| stats.remove(&b"tags"[..])).unwrap_or_default();
        remarks.extend(args.delete.iter().filter_map(|key| lint_key(key, &known)));
    }
    let result = client.tags(change);
    if matches!(result, Err(RpcError::TimedOut { .. })) {
        warn("The agent may still apply the change. 'villein members' shows the tags in effect.");
    }
    result.map_err(failed("Error setting tags"))?;
    for text in &remarks {
        warn(&escape::line(text.as_bytes()));
    }
    writeln!(out, "Successfully updated agent tags")?;
    Ok(())
}

/// Warning about a tag that holds further ones, or has white space at an end.
fn lint_pair(key: &Text, value: &Text) -> Option<String> {
    let typed = format!("{key}={value}");
    let pair =
        |text: &str| text.split_once('=').map(|(key, value)| format!("{}={}", trimmed(key), trimmed(value)));
    let several =
        typed.split([',', ';', ' ']).filter(|part| !part.is_empty()).map(pair).collect::<Option<Vec<_>>>();
    let meant = several.or_else(|| Some(vec![pair(&typed)?])).filter(|meant| *meant != [&*typed])?;
    let flags: Vec<String> = meant.iter().map(|pair| format!("-set {}", quoted(pair))).collect();
    Some(format!(
        "The tag {} has the value {} now. Did you mean {}?",
        quote(key),
        quote(value),
        flags.join(" ")
    ))
}

/// Warning about a key that is not there but resembles some that are. Scripts delete other missing tags on purpose.
fn lint_key(key: &Text, known: &TextMap) -> Option<String> {
    let folded = |text: &str| trimmed(text.split('=').next().unwrap_or(text)).to_lowercase();
    let parts: Vec<String> = key.to_string().split([',', ' ']).map(folded).collect();
    let meant = known.keys().map(Text::to_string).filter(|name| parts.contains(&folded(name)));
    let flags: Vec<String> = meant.map(|name| format!("-delete {}", quoted(&name))).collect();
    (!known.contains_key(key) && !flags.is_empty())
        .then(|| format!("There is no tag {}. Did you mean {}?", quote(key), flags.join(" ")))
}
