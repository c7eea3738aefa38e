//! Where help and errors about flags go, under our name and under Serf's.

use crate::support::{Printed, Program, run};
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Runs a command line without an agent. Its first word is the name of the binary.
fn typed(line: &str) -> Printed {
    let words: Vec<&str> = line.split(' ').collect();
    let mut command = Command::new(Program::Villein.path());
    run(command.arg0(words[0]).args(&words[1..]).env("SERF_RPC_ADDR", "unix:/nonexistent/rpc.sock"))
}

#[test]
fn requested_help_goes_to_stdout_and_names_the_manual() {
    for (line, expected) in [
        ("villein help", "Check the cluster:"),
        ("villein --help", "Check the cluster:"),
        ("villein agent --help", "\"duties\": [{"),
        ("villein help lock", "villein jobs -help"),
        ("villein help jobs", "0 3 * * *"),
        ("villein help undrain", "'undrain' is an alias of 'drain -off'.\n\nUsage: villein drain"),
        ("villein help logs", "Usage: villein monitor"),
        ("villein help host-failed", "Problem host-failed (critical"),
        ("villein help duty-no-standby", "Possible causes:\n  quorum-lost"),
        ("villein help duty", "A duty is a singleton"),
        ("villein help floating-ip", "guides/floating-address.md"),
        ("villein notify-test -h", "man villein-notify-test"),
        ("villein version -h", "Usage: villein version"),
    ] {
        let Printed { stdout, stderr, status } = typed(line);
        assert_eq!((status, &*stderr), (Some(0), ""), "{line}");
        assert!(stdout.contains(expected) && stdout.contains("/usr/share/doc/villein"), "{stdout}");
        assert!(stdout.lines().all(|line| line.chars().count() <= 80), "{stdout}");
    }
}

#[test]
fn wrong_flag_gives_a_short_error_on_stderr() {
    for (line, status) in [
        ("villein agent -dev", 1),
        ("villein query -timeout=soon x", 1),
        ("villein -node=a agent", 1),
        ("villein -v drain", 1),
        ("villein undrain -v", 1),
        ("villein compose rollout -v", 1),
        ("villein lock backup -v -- true", 1),
        ("villein register -service=web --version 2", 1),
        ("villein status -v", 2),
        ("villein drian -v", 127),
        ("villein help drian", 127),
        ("villein help host-faild", 127),
    ] {
        let printed = typed(line);
        assert_eq!((printed.status, &*printed.stdout), (Some(status), ""), "{line}");
        assert!((1..=3).contains(&printed.stderr.lines().count()), "{line}: {printed:?}");
    }
}

#[test]
fn guessed_command_names_the_right_one() {
    for (line, status, expected) in [
        ("villein remove web1", 127, "'villein force-leave HOST'"),
        ("villein failover", 127, "'villein duties move NAME'"),
        ("villein check", 127, "'villein validate PATH'"),
        ("villein config set bind 10.0.0.1", 1, "edit a file in /etc/villein"),
    ] {
        let printed = typed(line);
        assert!(printed.status == Some(status) && printed.stderr.contains(expected), "{line}: {printed:?}");
    }
}

#[test]
fn version_flag_in_place_of_a_command_warns_only_under_our_name() {
    let version = typed("villein version").stdout;
    for (line, warns) in [
        ("villein -v", false),
        ("villein drain --version", false),
        ("villein leave -v", true),
        ("serf leave -v", false),
        ("serf drain -v", false),
    ] {
        let printed = typed(line);
        assert_eq!((printed.status, &printed.stdout), (Some(0), &version), "{line}");
        assert_eq!(printed.stderr.contains("was not run"), warns, "{line}");
    }
}

#[test]
fn our_spellings_are_refused_under_the_name_serf() {
    for (line, status, expected) in [
        ("serf members --json", 1, "not defined: -json"),
        ("serf keys rotate", 1, "write -rotate"),
        ("serf logs", 127, "unknown command"),
    ] {
        let printed = typed(line);
        assert!(printed.status == Some(status) && printed.stderr.contains(expected), "{line}: {printed:?}");
    }
}
