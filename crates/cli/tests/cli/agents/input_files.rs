//! Agents start with the usable files in `tests/inputs`, and never print a key.
//!
//! Editors, web pages and other systems leave invisible marks in files: byte-order marks, typographic quotes, other
//! encodings, white space and Windows line ends.

use crate::support::{Runtime, Spawned};
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};

agent_tests! {
    agent_starts_with_each_usable_file,
    keys_command_trims_white_space,
}

/// First characters of the keys in these files.
const SECRETS: [&str; 2] = ["Dwj5rss", "0f08f9a"];

pub(crate) const UNREADABLE: &str = "is not UTF-8: save the file as UTF-8";

pub(crate) const UNSEEN: &str = "with an invisible character: space";

/// Which flag of the agent names the file.
pub(crate) const CONFIG: &str = "-config-file";
const CONFIG_DIR: &str = "-config-dir";
pub(crate) const TAGS: &str = "-tags-file";
pub(crate) const KEYS: &str = "-keyring-file";
pub(crate) const SNAPSHOT: &str = "-snapshot";
const HANDLER: &str = "-event-handler";

/// Files with which an agent runs: what it says at its start, and what `members -format=json` shows then.
const RUNS: [(&str, &str, &[&str], &[&str]); 21] = [
    (CONFIG, "bom.json", &[], &["\"role\": \"web\""]),
    (CONFIG, "utf16.json", &[], &["\"role\": \"web\""]),
    (TAGS, "bom-tags-file.json", &["Restored 1 tag(s)"], &["\"role\": \"web\""]),
    (KEYS, "bom-keyring.json", &["Restored keyring with 1 keys", "Encrypted: true"], &[]),
    (KEYS, "one-line-keyring.json", &["Restored keyring with 1 keys", "Encrypted: true"], &[]),
    (CONFIG, "comment.json", &[], &["\"role\": \"web\""]),
    (CONFIG, "trailing-comma.json", &[], &["\"role\": \"web\""]),
    (CONFIG, "key-trailing-space.json", &["Encrypted: true"], &[]),
    (CONFIG, "empty-key.json", &["Encrypted: false", "[WARN]", "empty"], &[]),
    (CONFIG, "cp1252-tag.json", &["json:1: 'tags[site]': ", UNREADABLE], &["\"site\": \"Z\\ufffdrich\""]),
    (CONFIG, "shift-jis-osaka.json", &["json:1: 'node_name': ", UNREADABLE], &["\"name\": \"\\ufffd\\ufffd"]),
    (CONFIG, "shift-jis-tokyo.json", &["json:1: 'node_name': ", UNREADABLE], &["\"name\": \"\\ufffd\\ufffd"]),
    (CONFIG, "tag-spaces.json", &["json:1: 'tags[role ]': ", UNSEEN], &["\"role \": \" web\""]),
    (CONFIG, "handler-star-in-name.json", &["[WARN]", "*"], &[]),
    (CONFIG, "bind-trailing-space.json", &[], &["127.45.0.1"]),
    (CONFIG_DIR, "dir-macos-copy", &["._agent.json"], &["\"name\": \"web-1\""]),
    (CONFIG_DIR, "dir-capital-extension", &["[WARN]", "agent.JSON"], &[]),
    (CONFIG_DIR, "dir-txt-extension", &["[WARN]", "agent.json.txt"], &[]),
    (SNAPSHOT, "crlf.snap", &["previously known node: peer: 127.45.0.9:7946"], &[]),
    (HANDLER, "crlf-sh.sh", &["[WARN]", "crlf-sh.sh", "carriage return"], &[]),
    (HANDLER, "crlf-env.sh", &["[WARN]", "crlf-env.sh", "carriage return"], &[]),
];

pub(crate) fn program() -> Command {
    let mut command = Command::new(crate::support::binary());
    command.env_remove("SERF_RPC_ADDR");
    command
}

pub(crate) fn input(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../cli/tests/inputs").join(name)
}

/// Where a test has its copy of a file.
pub(crate) fn copy_of(name: &str, test: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("inputs-{test}")).join(name)
}

/// A copy that an agent may write to.
pub(crate) fn copy(name: &str, test: &str) -> PathBuf {
    let copy = copy_of(name, test);
    fs::create_dir_all(copy.parent().expect("it is in a directory")).expect("the directory is writable");
    fs::copy(input(name), &copy).expect("the file is there");
    copy
}

pub(crate) fn check_secrets(text: &str) {
    assert!(!SECRETS.iter().any(|secret| text.contains(secret)), "a key is shown: {text}");
}

/// Which of these words are not there.
pub(crate) fn missing<'a>(text: &str, words: &[&'a str]) -> Vec<&'a str> {
    words.iter().copied().filter(|word| !text.contains(word)).collect()
}

/// An agent, which is killed when dropped.
pub(crate) struct Started {
    pub(crate) child: Spawned,
    output: BufReader<ChildStdout>,
    /// Its output so far.
    pub(crate) log: String,
}

impl Started {
    /// Starts it with this file; it is ready, or has ended.
    pub(crate) fn new(runtime: Runtime, flag: &str, name: &str) -> Started {
        let path = if flag == SNAPSHOT { copy(name, runtime.name()) } else { input(name) };
        let mut command = program();
        command.args(["agent", "-rpc-addr=127.0.0.1:0", &runtime.flag()]).stdout(Stdio::piped());
        command.arg(format!("{flag}={}", path.display()));
        if !name.starts_with("bind-") {
            command.arg(format!("-bind={}:0", runtime.here("127.45.1.1")));
        }
        let mut child = command.spawn().expect("the program starts");
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut agent = Started { child: Spawned(child), output, log: String::new() };
        while !agent.log.contains("EventMemberJoin")
            && agent.output.read_line(&mut agent.log).expect("the output is text") > 0
        {}
        agent
    }

    /// Output of a client about it; empty if the agent has ended.
    fn ask(&self, words: &[&str]) -> String {
        let rpc = self.log.split("RPC addr: '").nth(1).and_then(|rest| rest.split('\'').next());
        let Some(rpc) = rpc else { return String::new() };
        let output = program().args(words).arg(format!("-rpc-addr={rpc}")).output();
        let output = output.expect("the program starts");
        String::from_utf8([output.stdout, output.stderr].concat()).expect("the output is text")
    }

    /// Everything that it has said; who has answered a client has said what is to be said at the start.
    pub(crate) fn end(mut self) -> String {
        // It may have ended already.
        let _ = self.child.0.kill();
        self.output.read_to_string(&mut self.log).expect("the output is text");
        check_secrets(&self.log);
        std::mem::take(&mut self.log)
    }
}

fn agent_starts_with_each_usable_file(runtime: Runtime) {
    let mut wrong = Vec::new();
    for (flag, name, log, shown) in RUNS {
        // This one has a port of its own, for one agent at a time.
        if name.starts_with("bind-") && runtime != Runtime::Smol {
            continue;
        }
        let agent = Started::new(runtime, flag, name);
        let members = agent.ask(&["members", "-format=json"]);
        let text = agent.end();
        if !members.is_empty() {
            runtime.check(&text);
        }
        let missing = [missing(&text, log), missing(&members, shown)].concat();
        if !members.contains("\"members\": [") || !missing.is_empty() {
            wrong.push(format!("{flag}={name}: without {missing:?}\n{text}\n{members}\n"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.concat());
}

fn keys_command_trims_white_space(runtime: Runtime) {
    let agent = Started::new(runtime, CONFIG, "key-trailing-space.json");
    let key = "MDEyMzQ1Njc4OWFiY2RlZg==";
    let install = agent.ask(&["keys", &format!("-install= {key}\t")]);
    assert!(install.contains("Successfully installed key!"), "{install}");
    let list = agent.ask(&["keys", "-list"]);
    assert!(list.contains(&format!("{key}  ")), "{list}");
    let remove = agent.ask(&["keys", &format!("-remove=\u{a0}{key}\u{a0}")]);
    assert!(remove.contains("Successfully removed key!"), "{remove}");
    assert!(!agent.ask(&["keys", "-list"]).contains(key));
}
