//! Shell completions for bash, zsh and fish: clap's generated scripts, adapted to Go's flag syntax.
//!
//! The generators write `--flag`, but people type `-flag`. Each script is patched for single dashes, for `-flag=VALUE`
//! in bash, which splits it into three words, and for flags that require `=`. The hidden command
//! `complete-names` supplies the names of hosts, services, duties and problems.
//!
//! Invariants: a patch that matches nothing is an error, so that a change in the generators is noticed. No script evaluates a
//! name, because other hosts choose them.

use crate::surface::{self, Help, VERBS};
use clap::Command;
use clap_complete::Shell;

/// The name and the text of each script.
///
/// # Errors
/// Names the script whose generated text a patch no longer matches.
pub fn all(program: &Command) -> Result<[(&'static str, String); 3], String> {
    let surface = surface::of(program, Help::Short);
    let script = |shell, patch: fn(&str) -> Result<String, String>| {
        let mut text = Vec::new();
        clap_complete::generate(shell, &mut surface.clone(), program.get_name(), &mut text);
        let text = String::from_utf8(text).map_err(|error| format!("{shell}: {error}"))?;
        patch(&text)
            .map_err(|missing| format!("the {shell} completion generator no longer emits {missing:?}"))
    };
    Ok([
        ("villein.bash", script(Shell::Bash, bash)?),
        ("_villein", script(Shell::Zsh, zsh)?),
        ("villein.fish", script(Shell::Fish, fish)?),
    ])
}

/// The text with every `from` replaced; an error if there is none.
fn replaced(text: &str, from: &str, to: &str) -> Result<String, String> {
    if text.contains(from) { Ok(text.replace(from, to)) } else { Err(from.to_owned()) }
}

/// A user who has typed two dashes is offered two dashes.
const BASH_DASHES: &str = r#"            if [[ ${cur} == --* ]] ; then
                opts="${opts// -/ --}"
            fi
            if [[ ${cur} == -* ||"#;

/// Readline hands over `-flag=VALUE` as three words.
const BASH_VALUES: &str = r#"    prev="$3"
    if [[ ${COMP_WORDS[COMP_CWORD]} == "=" ]]; then
        prev="${COMP_WORDS[COMP_CWORD-1]}"
    elif [[ ${prev} == "=" && ${COMP_CWORD} -ge 2 ]]; then
        prev="${COMP_WORDS[COMP_CWORD-2]}"
    fi
    if [[ ${prev} == --* ]]; then
        prev="${prev#-}"
    fi
"#;

/// `COMP_WORDS` would split an address at its colon. Readline replaces only what follows the last `=` or `:`, which is `$2`.
const BASH_NAMES: &str = r#"_villein() {
    local line="${COMP_LINE:0:COMP_POINT}" names name typed
    IFS=$' \t' read -ra typed <<<"${line}"
    [[ ${line} == *[[:blank:]] ]] && typed+=("")
    if names=$(command villein complete-names "${typed[@]:1}" 2>/dev/null); then
        local kept="${typed[-1]#-*=}"
        kept="${kept%"$2"}"
        COMPREPLY=()
        while IFS= read -r name; do
            [[ -n ${name} ]] && COMPREPLY+=("${name#"${kept}"}")
        done <<<"${names}"
        compopt +o bashdefault +o default 2>/dev/null
        return 0
    fi
"#;

fn bash(text: &str) -> Result<String, String> {
    let text = replaced(text, "_villein() {\n", BASH_NAMES)?;
    let text = replaced(&text, "    prev=\"$3\"\n", BASH_VALUES)?;
    let mut lines = Vec::new();
    for line in text.lines() {
        let body = line.trim_start();
        let is_label = body.starts_with("--") && body.ends_with(')');
        match body.strip_prefix("opts=\"") {
            // The leading space is for the dashes to be found.
            Some(flags) if !flags.starts_with('"') => {
                let flags = format!(" {flags}").replace(" --", " -");
                lines.push(line.replace(body, &format!("opts=\"{}", with_values(&flags))));
            }
            _ if is_label => lines.push(line.replacen("--", "-", 1)),
            _ => lines.push(line.to_owned()),
        }
    }
    let mut text = lines.join("\n") + "\n";

    // The generator would offer the verbs after a verb too.
    for (_, verbs) in VERBS {
        let (list, pattern) = (verbs.join(" "), verbs.join("|"));
        let has_verb = format!(r#"[[ " ${{COMP_WORDS[*]:2:COMP_CWORD-2}} " =~ \ ({pattern})\  ]]"#);
        let once = format!("\"\n            {has_verb} || opts=\"{list}${{opts}}\"\n");
        text = replaced(&text, &format!(" {list}\"\n"), &once)?;
    }
    replaced(&text, "            if [[ ${cur} == -* ||", BASH_DASHES)
}

/// Flags that default to true are offered with `=false`, because they have no effect without it.
fn with_values(flags: &str) -> String {
    let mut text = flags.to_owned();
    for flag in ["-gossip-verify-incoming", "-gossip-verify-outgoing"] {
        text = text.replace(&format!(" {flag} "), &format!(" {flag}=false "));
    }
    text
}

const ZSH_NAMES: &str = r#"_villein() {
    local names expl
    if names=$(command villein complete-names "${(@Q)words[2,CURRENT-1]}" "$PREFIX" 2>/dev/null); then
        compset -P 1 '-*='
        [[ -n $names ]] && _wanted names expl name compadd -- "${(@f)names}"
        return
    fi
"#;

fn zsh(text: &str) -> Result<String, String> {
    let text = replaced(text, "_villein() {\n", ZSH_NAMES)?;
    // Stacked letters (-s) would take "-join" for five flags.
    let text = replaced(&text, "(-s -S -C)", "(-S -C)")?;
    let text = replaced(&text, "(-s -C)", "(-C)")?;
    let mut lines = Vec::new();
    for line in text.lines() {
        let line = match line.strip_prefix("'--") {
            Some(rest) => format!("'-{rest}"),
            None => line.replacen("'*--", "'*-", 1),
        };
        // A boolean takes a value only after "=".
        lines.push(if line.contains(":BOOL:") { line.replacen("=[", "=-[", 1) } else { line });
    }
    let text = lines.join("\n") + "\n";
    replaced(&text, "=-[", "=-[")
}

/// Text that the generator writes after a boolean flag.
const FISH_BOOLEAN: &str = " -r -f -a \"false\\t''\ntrue\\t''\"";
/// Its text for directories, which repeats the flag in `-flag=DIRECTORY`.
const FISH_DIRECTORIES: &str = " -f -a \"(__fish_complete_directories)\"";

/// Its text after a flag whose value is neither a path nor one of a few choices.
const FISH_ANY_VALUE: &str = " -r -f";

const FISH_NAMES: &str = r#"
function __fish_villein_names
    set -l before (commandline -opc)
    set -l current (commandline -ct)
    set -e before[1]
    command villein complete-names $before "$current" 2>/dev/null
end
complete -c villein -a '(__fish_villein_names)'
"#;

fn fish(text: &str) -> Result<String, String> {
    let text = replaced(text, FISH_DIRECTORIES, " -F")?;
    // A boolean takes a value only after "=", so flag and value are one word.
    let text = replaced(&text, FISH_BOOLEAN, " -f -a BOOLEAN")?;
    let mut lines = Vec::new();
    for line in text.lines() {
        let is_rule = line.starts_with("complete -c villein ");
        let line = if is_rule { line.replacen(" -l ", " -o ", 1) } else { line.to_owned() };
        let flag = line.split_once(" -o ").and_then(|(_, rest)| rest.split(' ').next()).unwrap_or_default();
        lines.push(match line.strip_suffix("BOOLEAN") {
            Some(rule) => format!("{}'-{flag}=false'", rule.replacen(&format!(" -o {flag}"), "", 1)),
            None if line.ends_with(FISH_ANY_VALUE) => line + " -a '(__fish_villein_names)'",
            None => line,
        });
    }

    // The generator leaves out positional arguments.
    for (command, verbs) in VERBS {
        let verbs = verbs.join(" ");
        let condition =
            format!("__fish_villein_using_subcommand {command}; and not __fish_seen_subcommand_from {verbs}");
        lines.push(format!("complete -c villein -n \"{condition}\" -f -a \"{verbs}\""));
    }
    let text = replaced(&lines.join("\n"), " -o ", " -o ")? + FISH_NAMES;
    // Only these take paths that belong to no flag.
    Ok(text + "complete -c villein -n \"not __fish_villein_using_subcommand config replay validate\" -f\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::process::{self, Stdio};
    use villein_cli::args::program;

    #[test]
    fn flags_are_offered_with_one_dash() {
        for (name, text) in all(&program()).expect("the generators write what is expected") {
            for line in text.lines() {
                let offered = line.replace("opts=\"${opts// -/ --}\"", "").replace("== --* ", "");
                let dashes = offered.matches("--").count() - offered.matches("\" -- \"").count();
                assert!(!offered.contains("--node") && !offered.contains("--rpc-addr"), "{name}: {line}");
                assert!(dashes == 0 || !offered.contains("opts="), "{name}: {line}");
            }
            for word in ["rpc-addr", "log-level", "trace", "force-leave", "config-dir", "get put delete"] {
                assert!(text.contains(word), "{name} does not know {word}");
            }
        }
    }

    #[test]
    fn bash_offers_verbs_until_one_is_typed() {
        let [(_, script), ..] = all(&program()).expect("the generators write what is expected");
        let complete = r#"source /dev/stdin; COMP_WORDS=(villein "$@"); COMP_CWORD=$#
            _villein villein "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo -n "${COMPREPLY[*]}""#;
        for (line, expected) in [
            ("kv g", "get"),
            ("kv -stale g", "get"),
            ("kv en", "encrypt"),
            ("hel", "help"),
            ("kv get g", ""),
            ("kv get --rec", "--recurse"),
            ("voters re", "recover reset"),
            ("keys r", "rotate"),
        ] {
            let mut bash = process::Command::new("bash");
            bash.args(["-c", complete, "bash"])
                .args(line.split(' '))
                .stdin(Stdio::piped())
                .stdout(Stdio::piped());
            let mut bash = bash.spawn().expect("bash starts");
            bash.stdin.take().expect("it is piped").write_all(script.as_bytes()).expect("bash reads");

            let output = bash.wait_with_output().expect("it is our child");
            assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{line}");
        }
    }

    #[test]
    fn changed_generator_output_is_detected() {
        for patch in [bash, zsh, fish] {
            assert!(patch("echo\n").is_err());
        }
    }
}
