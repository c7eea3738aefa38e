//! The completion scripts in real shells. A stand-in for the binary records its arguments, and prints names.

use super::are_installed;
use std::path::Path;
use std::process::Command;
use std::{env, fs};
use villein_dist::{Tree, completions, output};

/// The real binary would not print the second name. It shows that no script evaluates what it reads.
const STAND_IN: &str = r#"#!/bin/sh
printf '%s|' "$@" >asked
case $* in *-format=*) exit 1 ;; *dead*) exit 0 ;; *=w | *' w') echo web1 ;; *) echo web1; echo '$(touch${IFS}evaluated)' ;; esac
"#;

/// Each prints the candidates for the line in its first argument.
const BASH: &str = r#"source villein.bash; COMP_LINE=$1; COMP_POINT=${#1}
    line=${1//=/ = }; read -ra COMP_WORDS <<<"$line"; [[ $1 == *" " ]] && COMP_WORDS+=(""); COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
    _villein villein "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[*]}""#;
const FISH: &str = "source villein.fish; complete --do-complete $argv[1]; true";

/// Zsh completes only in its line editor, so this types the line and a tab, and prints what the terminal then shows.
/// The editor is ready when it has turned on bracketed paste (mode 2004).
const ZSH: &str = r#"zmodload zsh/zpty; zpty shell zsh -f -i
    zpty -w shell 'fpath=($PWD $fpath); autoload compinit; compinit -u -D; unsetopt list_ambiguous; bindkey -e; echo re""ady'
    zpty -r shell shown '*ready*2004h*'
    zpty -w shell "$1"$'\t\C-uecho en""ded'
    zpty -r shell shown '*ended*'; zpty -d shell; print -r -- $shown"#;

fn assert_offers_names(shell: &str, arguments: &[&str]) {
    if !are_installed(&[shell]) {
        return;
    }
    let temporary = tempfile::tempdir().expect("the temporary directory can be made");
    let dir = temporary.path();
    let tree = Tree::new(dir.to_owned()).expect("the directory is writable");
    tree.put("bin/villein", STAND_IN, 0o755).expect("the directory is writable");
    for (name, text) in completions(&villein_cli::args::program()).expect("the patches match") {
        tree.put(name, text, 0o644).expect("the directory is writable");
    }

    for (line, asked, offered) in [
        ("villein status ", "status||", "web1"),
        ("villein why -rpc-addr=a:1 w", "why|-rpc-addr=a:1|w|", "web1"),
        ("villein exec -node=w", "exec|-node=w|", "web1"),
        ("villein drain -service w", "drain|-service|w|", "web1"),
        ("villein help w", "help|w|", "web1"),
        ("villein status -format=j", "", "son"),
    ] {
        let shown = complete(shell, arguments, line, dir);
        assert!(shown.contains(offered), "{shell}: {line}: {shown}");
        let recorded = fs::read_to_string(dir.join("asked")).unwrap_or_default();
        assert!(recorded.ends_with(asked), "{shell}: {line}: {recorded}");
    }

    let shown = complete(shell, arguments, "villein status -rpc-addr=dead ", dir);
    assert!(!shown.contains("web1") && !shown.contains("villein.fish"), "{shell}: {shown}");
    assert!(!dir.join("evaluated").exists(), "{shell}");
}

fn complete(shell: &str, arguments: &[&str], line: &str, dir: &Path) -> String {
    let path = format!("{}/bin:{}", dir.display(), env::var("PATH").expect("it is set"));
    let mut command = Command::new(shell);
    command
        .args(arguments)
        .arg(line)
        .current_dir(dir)
        .env("PATH", path)
        .env("HOME", dir)
        .env("TERM", "vt100");
    output(&mut command).expect("the shell succeeds")
}

#[test]
fn bash_offers_the_names_of_the_binary() {
    assert_offers_names("bash", &["-c", BASH, "bash"]);
}

#[test]
fn zsh_offers_the_names_of_the_binary() {
    assert_offers_names("zsh", &["-f", "-c", ZSH, "zsh"]);
}

#[test]
fn fish_offers_the_names_of_the_binary() {
    assert_offers_names("fish", &["--no-config", "-c", FISH]);
}
