//! `config`: prints the settings of the running agent, or of files, with their sources.
//!
//! Errors go to stderr, because the output is usually filtered. Invariant: files stand in for an agent only if none was named
//! and none runs, and the command says so.

use serde_json::{Value, json};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use villein_client::{Failure, Outcome, connect, failed, is_default_agent_down, warn};
use villein_config::listing::list_files;
use villein_config::merge::merge;
use villein_config::{File, values};
use villein_host::fs::files::{ConfigRead, read_config};
use villein_model::text::escape;
use villein_rpc::config::{ConfigValue, Configuration};
use villein_rpc::response::refusal::UNSUPPORTED_COMMAND;
use villein_rpc::{Client, Request, RpcError};

use super::{Format, output_format};
use crate::args::ConfigArgs;
use crate::habits::commands::config_action;

pub(super) use villein_rpc::reload::CONFIG_DIR;

/// Widest cell that others are aligned with, so that one long command does not push all sources off the screen.
const COLUMN_MAX: usize = 36;

const SERF_AGENT: &str =
    "This agent cannot report its settings, because it is Serf. Show its files with 'villein config PATH'.";

pub(crate) fn run(args: &ConfigArgs, out: &mut impl Write) -> Outcome {
    match show(args, out) {
        Err(Failure::Message(text)) => Err(Failure::Remark(escape::block(&text).into_bytes())),
        outcome => outcome,
    }
}

fn show(args: &ConfigArgs, out: &mut impl Write) -> Outcome {
    let format = output_format(&args.format)?;
    if let Some(word) = args.paths.first().filter(|path| !path.exists()).and_then(|path| path.to_str())
        && let Some(hint) = config_action(word)
    {
        return Err(Failure::Message(format!("There is no file '{word}'. {hint}").into()));
    }
    if !args.paths.is_empty() && args.rpc.rpc_addr.is_some() {
        return Err(Failure::Message("Give either -rpc-addr for an agent, or the paths of files.".into()));
    }

    let (from, config) = if !args.paths.is_empty() {
        ("files", read(&args.paths)?)
    } else if Path::new(CONFIG_DIR).is_dir() && is_default_agent_down(&(&args.rpc).into()) {
        warn(&format!("No agent answers at the default address, so this shows the files in {CONFIG_DIR}."));
        ("files", read(&[CONFIG_DIR.into()])?)
    } else {
        ("agent", ask(&mut connect(&args.rpc)?)?)
    };

    match format {
        Format::Text => print_text(&config, out)?,
        Format::Json => print_json(from, &config, out)?,
    }
    if config.reload_failed {
        warn(
            "The last reload failed, so these are the settings before it. 'villein validate PATH' shows the error.",
        );
    }
    Ok(())
}

fn ask(client: &mut Client) -> Result<Configuration, Failure> {
    client.call(&Request::Config).map_err(|error| match error {
        RpcError::Refused(why) if why == UNSUPPORTED_COMMAND => Failure::Message(SERF_AGENT.into()),
        error => failed("Error reading the agent's settings")(error),
    })
}

fn read(paths: &[PathBuf]) -> Result<Configuration, Failure> {
    let ConfigRead { files, passed_over } = read_config(paths).map_err(String::into_bytes)?;
    let merged = merge(&files, &File::default()).map_err(String::into_bytes)?;

    for line in passed_over {
        warn(&escape::line(line.as_bytes()));
    }
    // The reason may quote a value that the list hides.
    for problem in values::problems(&merged.file).into_iter().chain(values::conflicts(&merged.file)) {
        warn(&format!(
            "'{}' has an error, which 'villein validate' explains.",
            escape::line(problem.key.as_bytes())
        ));
    }
    Ok(list_files(&files).map_err(String::into_bytes)?)
}

/// Every line says whether it is in effect, so that it is still true after `grep`.
fn print_text(config: &Configuration, out: &mut impl Write) -> io::Result<()> {
    let sections =
        [("", &config.settings), ("ignored", &config.ignored), ("after a restart", &config.pending)]
            .map(|(state, values)| values.iter().map(|value| cells(value, state)).collect::<Vec<_>>());
    let header = ["KEY", "VALUE", "SOURCE"].map(str::to_owned);
    let [key_width, value_width] = [0, 1].map(|column| {
        let widths = sections.iter().flatten().chain([&header]).map(|row| row[column].chars().count());
        widths.filter(|width| *width <= COLUMN_MAX).max().unwrap_or(0)
    });
    let line =
        |[key, value, source]: &[String; 3]| format!("{key:key_width$}  {value:value_width$}  {source}");

    writeln!(out, "{}", line(&header))?;
    for rows in sections.iter().filter(|rows| !rows.is_empty()) {
        for row in rows {
            writeln!(out, "{}", line(row))?;
        }
        writeln!(out)?;
    }
    writeln!(out, "All other settings have their defaults.")
}

fn cells(value: &ConfigValue, state: &str) -> [String; 3] {
    let line = if value.line > 0 { format!(":{}", value.line) } else { String::new() };
    let remark = match (state, &*escape::line(&value.note)) {
        ("", "") => String::new(),
        (only, "") | ("", only) => format!(" ({only})"),
        (state, note) => format!(" ({state}: {note})"),
    };
    [
        escape::line(&value.key).into_owned(),
        escape::json(&parsed(value).to_string()),
        format!("{}{line}{remark}", escape::line(&value.source)),
    ]
}

fn print_json(from: &str, config: &Configuration, out: &mut impl Write) -> io::Result<()> {
    let object = |value: &ConfigValue| {
        json!({
            "key": value.key.to_string(),
            "value": parsed(value),
            "kind": value.kind.to_string(),
            "source": value.source.to_string(),
            "line": (value.line > 0).then_some(value.line),
            "note": value.note.to_string(),
        })
    };
    let list = |values: &[ConfigValue]| values.iter().map(object).collect::<Value>();
    let all = json!({
        "from": from,
        "reload_failed": config.reload_failed,
        "settings": list(&config.settings),
        "ignored": list(&config.ignored),
        "pending": list(&config.pending),
    });
    writeln!(out, "{}", escape::json(&all.to_string()))
}

fn parsed(value: &ConfigValue) -> Value {
    serde_json::from_slice(&value.value).unwrap_or_else(|_| value.value.to_string().into())
}
