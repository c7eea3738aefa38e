//! `villein exec` with the largest input and output that it carries.

use crate::harness::on_every_runtime;
use crate::runtimes::agents::exec::Hosts;
use crate::support::Runtime;

on_every_runtime! {
    stdin_and_stdout_carry_a_mebibyte,
}

fn stdin_and_stdout_carry_a_mebibyte(runtime: Runtime) {
    let mut hosts = Hosts::new(runtime, 4);
    for name in ["web1", "web2"] {
        hosts.add(runtime, name, "exec.json");
    }
    hosts.see(2, "alive");
    let input = hosts.dir.path("input");
    let lines: Vec<String> = (0..1 << 17).map(|number| format!("{number:07}\n")).collect();
    let lines = lines.concat();
    std::fs::write(&input, &lines).expect("the directory can be written");
    let give = |args: &[&str]| {
        let file = std::fs::File::open(&input).expect("it was written");
        let mut command = hosts.client(&["exec", "-stdin", "-format=json", "-node=web2", "--"]);
        let output = command.args(args).stdin(file).output().expect("it runs");
        let printed = [output.stdout, output.stderr].concat();
        (String::from_utf8(printed).expect("it is text"), output.status.code())
    };
    let text = |(stdout, _): &(String, Option<i32>)| {
        let line: serde_json::Value = serde_json::from_str(stdout).expect("it is one line of JSON");
        (line["stdout"].as_str().expect("it is text").to_owned(), line["left_out"].as_u64())
    };
    assert_eq!(text(&give(&["sh", "-c", "cat"])), (lines.clone(), None));
    let (twice, left_out) = text(&give(&["sh", "-c", "cat; echo x"]));
    assert!(twice.starts_with(&lines[..1 << 18]) && twice.ends_with("0131071\nx\n"));
    assert_eq!(left_out, Some(8), "a whole line");
    std::fs::write(&input, format!("{lines}x")).expect("the directory can be written");
    let refused = give(&["true"]);
    assert!(refused.0.contains("exceeds 1 MiB") && refused.1 == Some(1), "{refused:?}");
}
