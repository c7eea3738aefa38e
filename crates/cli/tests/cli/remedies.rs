//! Every remedy and every shipped alert names something to type, and the commands, flags and guides that they name exist.

use std::path::Path;
use villein_config::lint;
use villein_model::remedy;

const ALERTS: &str = include_str!("../../../dist/examples/monitoring/villein.rules.yml");

/// Beginnings of what an operator can type.
const PROGRAMS: &str = "villein systemctl ps journalctl timedatectl docker curl df getent grep ip ls namei nft ping ss top \
                        mysqladmin rm uptime vmstat Builder::state_dir";

/// The commands in single quotes, each as its arguments.
fn commands(text: &str) -> Vec<Vec<&str>> {
    let openings = text.match_indices('\'').filter(|(at, _)| !text[..*at].ends_with(char::is_alphanumeric));
    let quoted = openings.filter_map(|(at, _)| Some(text[at + 1..].split_once('\'')?.0));
    let quoted = quoted.map(|line| line.strip_prefix("sudo ").unwrap_or(line));
    let lines = quoted.map(|line| line.split(' ').take_while(|word| *word != "|").collect::<Vec<_>>());
    lines.filter(|arguments| PROGRAMS.split(' ').any(|program| program == arguments[0])).collect()
}

fn check(text: &str) -> Result<(), String> {
    let (commands, program) = (commands(text), villein_cli::args::program());
    if commands.is_empty() {
        return Err("no command".to_owned());
    }
    for arguments in commands.iter().filter(|arguments| arguments[0] == "villein") {
        let command = program.find_subcommand(arguments[1]).ok_or(format!("no command {}", arguments[1]))?;
        // A lone dash means standard input.
        let flags = arguments.iter().filter(|argument| **argument != "-");
        for flag in flags.filter_map(|argument| argument.strip_prefix('-')?.split('=').next()) {
            command
                .get_arguments()
                .find(|known| known.get_long() == Some(flag))
                .ok_or(format!("no flag {flag}"))?;
        }
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let missing = text.split(' ').find(|word| word.starts_with("docs/") && !root.join(word).exists());
    missing.map_or(Ok(()), |page| Err(format!("no page {page}")))
}

#[test]
fn every_remedy_has_a_valid_command() {
    for text in remedy::ALL.iter().chain([&lint::REMEDY]) {
        assert_eq!(check(text), Ok(()), "{text}");
    }
}

#[test]
fn every_alert_has_a_valid_command() {
    let summaries: Vec<&str> = ALERTS.lines().filter(|line| line.contains("summary:")).collect();
    assert_eq!(summaries.len(), ALERTS.matches("- alert:").count());
    for summary in summaries {
        assert_eq!(check(summary), Ok(()), "{summary}");
    }
}

#[test]
fn vague_or_outdated_remedy_is_rejected() {
    for (text, why) in [
        ("fix the host's 'check'", "no command"),
        ("run 'villein repair'", "no command repair"),
        ("run 'villein drain -gently'", "no flag gently"),
        ("see 'uptime' and docs/load", "no page docs/load"),
    ] {
        assert_eq!(check(text), Err(why.to_owned()));
    }
}
