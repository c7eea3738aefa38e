//! The simulator works in a pipeline with other programs, and its options take effect.

use std::io;
use std::process::Command;

#[test]
fn closed_stdout_exits_quietly() {
    let (reader, writer) = io::pipe().expect("there are pipes");
    drop(reader);
    let output = Command::new(env!("CARGO_BIN_EXE_villein-sim")).arg("--help").stdout(writer).output();
    let output = output.expect("it can be started");
    assert_eq!((output.status.code(), &*output.stderr), (Some(141), &b""[..]));
}

/// What a line prints, without the parts that only repeat it.
fn result(line: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_villein-sim"));
    let output = command
        .args(line.split(' '))
        .current_dir(env!("CARGO_TARGET_TMPDIR"))
        .output()
        .expect("it can be started");
    assert!(output.status.success(), "{line}: {output:?}");

    let printed = String::from_utf8_lossy(&output.stdout);
    let figures = printed.split_once("Expected behaviour").map_or(&*printed, |(_, table)| table);
    figures.lines().filter(|line| !line.contains("xtask")).collect::<Vec<_>>().join("\n")
}

#[test]
#[ignore = "slow"]
fn each_option_of_a_scenario_changes_its_result() {
    let lines: [(&str, &[&str]); 7] = [
        ("swarm --seeds=4", &["--seed=2", "--nodes=3", "--without=loss,partition,kill"]),
        ("leases --seeds=5", &["--seed=2", "--without=loss,partition"]),
        ("store --seeds=5", &["--seed=2", "--without=loss,partition"]),
        ("agents --print-plan", &["--seed=2", "--only=1", "--store=lost"]),
        ("agents --operator --seeds=1", &["--seed=2"]),
        (
            "settings --quick --nodes=8",
            &[
                "--seed=2",
                "--serf=50",
                "--loss=9",
                "--latency=9",
                "--profile=wan",
                "--set=failure_after=9s",
                "--zones=2",
            ],
        ),
        ("settings --quick --nodes=8 --zones=2", &["--zone-latency=90", "--zone-loss=20"]),
    ];
    for (line, options) in lines {
        let plain = result(line);
        for option in options {
            assert_ne!(result(&format!("{line} {option}")), plain, "{line} {option}");
        }
    }
    assert!(result("swarm --seeds=2 --hosts=5").ends_with("every rule held in 2 worlds of 5 nodes"));
}

#[test]
fn number_that_selects_nothing_is_refused() {
    for kind in [None, Some("--operator"), Some("--elections"), Some("--bootstrap")] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_villein-sim"));
        let output = command.args(["agents", "--seeds=1", "--only=999"]).args(kind).output();
        let output = output.expect("it can be started");
        assert_eq!(output.status.code(), Some(1), "{kind:?}");
        assert!(output.stdout.ends_with(b" 999: correct --only\n"), "{kind:?}: {output:?}");
    }
}

#[test]
#[ignore = "slow"]
fn pass_reports_that_the_chosen_rule_never_applied() {
    let printed = result("agents --seeds=1 --only=0 --ending=brief --rule=ReloadIsTrue");
    let caveats = "only ReloadIsTrue was checked\nReloadIsTrue applied in no world";
    assert!(printed.ends_with(caveats), "{printed}");
}
