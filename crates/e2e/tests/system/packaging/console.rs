//! Runs the `console` blocks of a Markdown file in a shell, and compares their output with the documented one.
//!
//! Times, IDs and the width of columns may differ, and a line with only `…` stands for any lines. The shell is the first
//! process of its own PID namespace, so everything that a page starts ends with it.

use crate::harness::shells::quoted;
use crate::support::{PATIENCE, Program, TempDir};
use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The prefix that runs the shell without privileges.
pub(super) const UNPRIVILEGED: &str = "setpriv --reuid=65534 --regid=65534 --clear-groups --pdeathsig=KILL";
pub(super) const ROOT: &str = "";

/// The binary is mounted elsewhere, because only its owner may be able to enter the build directory.
const SETUP: &str = r#"ip link set lo up && mount -t tmpfs run /run && mkdir -m 755 /run/bin &&
touch /run/bin/villein && mount --bind "$0" /run/bin/villein && exec $1 bash"#;

/// A command of a page, with the output that the page shows.
pub(super) struct Step {
    /// Empty if the prompt names no host.
    pub(super) host: String,
    /// Whether the prompt ends with `#` instead of `$`.
    pub(super) is_root: bool,
    pub(super) command: String,
    output: Vec<String>,
}

impl Step {
    /// Whether the page agrees with this output. Pages omit the output of a command if only its success matters.
    pub(super) fn allows(&self, printed: &str) -> bool {
        self.output.is_empty() || matches(&self.output, &lines(printed))
    }

    /// The command for a [`Console`], in which the shell function `on` reaches a host.
    fn script(&self) -> String {
        if self.host.is_empty() {
            self.command.clone()
        } else {
            format!("on {} bash -c {}", self.host, quoted(&self.command))
        }
    }
}

/// The text of a page. `PATH ## HEADING` gives only the section with that heading, and its subsections.
#[track_caller]
pub(super) fn page(path: &str) -> String {
    let (file, heading) = path.split_once(" ## ").unwrap_or((path, ""));
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
    let text = fs::read_to_string(file).expect("the page exists");
    if heading.is_empty() {
        return text;
    }

    let mut sections = text.split("\n## ").filter_map(|section| section.split_once('\n'));
    let (_, section) = sections.find(|(first, _)| *first == heading).expect("the page has the section");
    section.to_owned()
}

/// The text of each fenced block in this language.
pub(super) fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let fenced = page.split("```").skip(1).step_by(2);
    fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// A command follows `$ ` or `# `, with or without a host's name before it. A backslash continues it on the next line.
pub(super) fn steps(block: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for line in block.replace("\\\n", "").lines() {
        let (prompt, rest) = line.split_once(' ').unwrap_or_default();
        // After a prompt with a host, a line that begins with `#` is a comment in the file that the command prints.
        let is_comment = prompt == "#" && steps.last().is_some_and(|step| !step.host.is_empty());
        if let Some(host) = prompt.strip_suffix(['$', '#']).filter(|_| !is_comment) {
            let (host, command) = (host.to_owned(), rest.to_owned());
            steps.push(Step { host, is_root: prompt.ends_with('#'), command, output: Vec::new() });
        } else {
            steps.last_mut().expect("a block begins with a command").output.push(normalise(line));
        }
    }
    steps
}

/// Replaces times and IDs by placeholders, and runs of spaces by one.
fn normalise(line: &str) -> String {
    let mut words = Vec::new();
    for word in line.split_whitespace() {
        let bare = word.trim_matches([',', ':', '.', '(', ')']);
        let is_number_with = |others: &str| {
            bare.starts_with(|c: char| c.is_ascii_digit())
                && bare.chars().all(|c| c.is_ascii_digit() || others.contains(c))
        };
        let is_date = is_number_with("/") && bare.matches('/').count() == 2;

        if bare.starts_with("villein-join-") || is_number_with("") && bare.len() > 9 {
            words.push("ID");
        } else if ["ms", "s", "min"].contains(&bare) {
            words.pop();
            words.push("TIME");
        } else if is_date || is_number_with(":-ms") && !is_number_with("") {
            words.push("TIME");
        } else {
            words.push(word);
        }
    }
    words.dedup_by(|a, b| *a == "TIME" && a == b);
    words.join(" ")
}

fn matches(expected: &[String], printed: &[String]) -> bool {
    match expected {
        [] => printed.is_empty(),
        [gap, rest @ ..] if gap == "…" => {
            (0..=printed.len()).any(|skipped| matches(rest, &printed[skipped..]))
        }
        [line, rest @ ..] => printed.first() == Some(line) && matches(rest, &printed[1..]),
    }
}

fn lines(text: &str) -> Vec<String> {
    text.lines().map(normalise).collect()
}

pub(super) struct Console {
    shell: Child,
    home: TempDir,
    typed: usize,
}

impl Console {
    /// Starts Bash as [`ROOT`] or [`UNPRIVILEGED`] in an empty directory, with a network that has only loopback.
    pub(super) fn open(user: &str) -> Console {
        let home = TempDir::new("console");
        fs::set_permissions(home.root(), Permissions::from_mode(0o1777)).expect("the directory is ours");

        let shell = Command::new("unshare")
            .args(["--net", "--pid", "--fork", "--mount-proc", "--kill-child"])
            .args(["sh", "-c", SETUP, Program::Villein.path(), user])
            .env_clear()
            .env("PATH", "/run/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .env("HOME", home.root())
            .current_dir(home.root())
            .stdin(Stdio::piped())
            .stderr(fs::File::create(home.path("shell.log")).expect("the directory is writable"))
            .spawn()
            .expect("unshare starts");
        Console { shell, home, typed: 0 }
    }

    /// Returns whether the command succeeded, and both its streams.
    pub(super) fn execute(&mut self, command: &str) -> (bool, String) {
        // Each command has files of its own, because a background job keeps them open.
        self.typed += 1;
        let [output, status] = ["output", "status"].map(|name| format!(".{name}{}", self.typed));
        let input = self.shell.stdin.as_mut().expect("it is piped");
        writeln!(input, "{{ {command}\n}} </dev/null >~/{output} 2>&1; echo $? >~/{status}")
            .expect("the shell runs");

        let start = Instant::now();
        while self.home.read(&status).is_empty() {
            let may_finish = start.elapsed() < PATIENCE && matches!(self.shell.try_wait(), Ok(None));
            assert!(
                may_finish,
                "`{command}` did not finish:\n{}{}",
                self.home.read(&output),
                self.home.read("shell.log")
            );
            sleep(Duration::from_millis(20));
        }
        (self.home.read(&status) == "0\n", self.home.read(&output))
    }

    /// Runs a script that must succeed, whatever it prints.
    pub(super) fn run(&mut self, script: &str) {
        let (succeeded, printed) = self.execute(script);
        assert!(succeeded, "{script}\n{printed}");
    }

    /// Waits where a page says that a result takes a moment.
    pub(super) fn await_success(&mut self, command: &str) {
        self.run(&format!("until {command}; do sleep 0.5; done"));
    }

    /// Runs all commands of a block at once, without a pause or a second attempt. They must print what the block shows.
    pub(super) fn paste(&mut self, block: &str) {
        let steps = steps(block);
        let script: Vec<String> = steps.iter().map(Step::script).collect();
        let expected: Vec<String> = steps.iter().flat_map(|step| step.output.clone()).collect();

        let (_, printed) = self.execute(&script.join("\n"));
        assert!(
            matches(&expected, &lines(&printed)),
            "The block\n{block}\nhas printed:\n{printed}\n\n{}",
            self.execute("tail -n 20 *.log").1
        );
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        let _ = self.shell.kill().and_then(|()| self.shell.wait());
    }
}

#[test]
fn comparison_ignores_only_times_ids_and_marked_gaps() {
    for (expected, printed, is_equal) in [
        ("lb1  for 4s, lease 1798311274000003", "lb1 for 1m2s, lease 1798311299000001", true),
        ("14:55 failed 7 s ago", "09:01 failed 2 min ago", true),
        ("a\n…\nd", "a\nb\nc\nd", true),
        ("a\n…\nd", "a\nb", false),
        ("a", "a\nb", false),
        ("lb1 for 4s", "lb2 for 4s", false),
        ("2 live members", "3 live members", false),
        ("127.0.0.1:7946", "127.0.0.2:7946", false),
    ] {
        assert_eq!(matches(&lines(expected), &lines(printed)), is_equal, "{expected:?} and {printed:?}");
    }
}
