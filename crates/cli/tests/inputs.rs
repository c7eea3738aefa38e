//! Files as people save them: each in `inputs/`, with what `validate` and an agent make of it.
//!
//! Editors, web pages and other systems leave marks in files that nobody sees: byte-order marks, typographic quotes, other
//! encodings, white space, Windows line ends. What is plain is read; all else is told with the file, the line, the key, the
//! character and what to do. Invariant: nothing that is printed holds a key.

mod runtime;
#[expect(dead_code, unused_imports, reason = "the tests of clusters use the rest")]
mod support;

use crate::support::Spawned;
use runtime::{Runtime, on_every_runtime};
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Output, Stdio};

/// First characters of the keys in these files.
const SECRETS: [&str; 2] = ["Dwj5rss", "0f08f9a"];

const UNREADABLE: &str = "is not UTF-8: save the file as UTF-8";
const UNSEEN: &str = "with an invisible character: space";
const CHARACTER: &str = "invalid character";

/// Which flag of the agent names the file.
const CONFIG: &str = "-config-file";
const FOLDER: &str = "-config-dir";
const TAGS: &str = "-tags-file";
const KEYS: &str = "-keyring-file";
const SNAPSHOT: &str = "-snapshot";
const HANDLER: &str = "-event-handler";

/// A file about which `validate` ends with this status, and says these words.
struct Judged(&'static str, i32, &'static [&'static str]);

const VALIDATED: [Judged; 29] = [
    Judged("agent.hcl", 1, &["agent.hcl:1: ", "this looks like HCL", "write JSON"]),
    Judged("agent.yaml", 1, &["agent.yaml:1: ", "this looks like YAML", "write JSON"]),
    Judged("bind-full-width.json", 1, &["json:1: 'bind': ", "U+FF11"]),
    Judged("bind-netmask.json", 1, &["json:1: 'bind': ", "netmask"]),
    Judged("bom.json", 0, &["ok"]),
    Judged("comment.json", 0, &["ok"]),
    Judged("cp1252-tag.json", 1, &["json:1: 'tags[site]': ", UNREADABLE]),
    Judged("curly-quotes.json", 1, &["json:1: ", CHARACTER, "'“'", "write \" instead of “ (U+201C)"]),
    Judged("dir-capital-extension", 1, &["agent.JSON"]),
    Judged("dir-macos-copy", 0, &["agent.json: ok"]),
    Judged("dir-txt-extension", 1, &["agent.json.txt"]),
    Judged("duration-without-unit.json", 1, &["json:2: 'retry_interval': ", "missing unit", "like 5s"]),
    Judged("empty-key.json", 0, &["json:1: 'encrypt_key': ", "empty"]),
    Judged("full-width-colon.json", 1, &["json:1: ", CHARACTER, "'：'", "write : instead of ： (U+FF1A)"]),
    Judged("handler-capital-type.json", 1, &["json:1: 'event_handlers[0]': ", "did you mean 'user:deploy'"]),
    Judged("handler-star-in-name.json", 0, &["json:1: 'event_handlers[0]': ", "*"]),
    Judged(
        "hex-key.json",
        1,
        &["json:1: 'encrypt_key': ", "key size must be", "the key is in hexadecimal; use base64"],
    ),
    Judged("join-two-in-one.json", 1, &["json:1: 'retry_join[0]': ", "','"]),
    Judged("key-trailing-space.json", 0, &["ok"]),
    Judged("no-break-space.json", 1, &["json:1: ", CHARACTER, "plain space", "no-break space (U+00A0)"]),
    Judged("shift-jis-osaka.json", 1, &["json:1: 'node_name': ", UNREADABLE]),
    Judged("shift-jis-tokyo.json", 1, &["json:1: 'node_name': ", UNREADABLE]),
    Judged("tag-spaces.json", 0, &["json:1: 'tags[role ]': its name ends ", UNSEEN, "ok"]),
    Judged("trailing-comma.json", 0, &["ok"]),
    Judged("utf16.json", 0, &["ok"]),
    // Named by a configuration file.
    Judged("bom-keyring.json", 0, &["ok"]),
    Judged("bom-tags-file.json", 0, &["ok"]),
    Judged("one-line-keyring.json", 0, &["ok"]),
    Judged("number-in-tags-file.json", 1, &["tags-file.json:1: 'rack': ", "put it in double quotes"]),
];

/// Files with which no agent starts, and the words that say why.
const REFUSED: [(&str, &str, &[&str]); 16] = [
    (CONFIG, "agent.hcl", &["agent.hcl:1: ", "this looks like HCL"]),
    (CONFIG, "agent.yaml", &["agent.yaml:1: ", "this looks like YAML"]),
    (CONFIG, "bind-full-width.json", &["Invalid bind address", "U+FF11"]),
    (CONFIG, "bind-netmask.json", &["Invalid bind address", "netmask"]),
    (CONFIG, "curly-quotes.json", &["invalid character '“' looking for", "json:1: write \" instead of “"]),
    (
        CONFIG,
        "duration-without-unit.json",
        &["missing unit in duration \"30\"", "json:2: 'retry_interval': "],
    ),
    (
        CONFIG,
        "full-width-colon.json",
        &["invalid character '：' after object key", "json:1: write : instead of"],
    ),
    (CONFIG, "handler-capital-type.json", &["did you mean 'user:deploy'"]),
    (
        CONFIG,
        "hex-key.json",
        &["Invalid encryption key: key size must be 16, 24 or 32 bytes: the key is in hexadecimal"],
    ),
    (CONFIG, "no-break-space.json", &["json:1: write a plain space instead of the no-break space (U+00A0)"]),
    (CONFIG, "one-line-keyring.json", &["expected a map, got 'slice'", "write { and } around the settings"]),
    (
        TAGS,
        "trailing-comma.json",
        &["invalid character '}' looking for", "json:3: delete the comma before }"],
    ),
    (TAGS, "number-in-tags-file.json", &["Failed to decode tags file: json: ", "json:1: 'rack': put it in "]),
    (KEYS, "bom-tags-file.json", &["Failed to decode keyring file: json: ", "json: write [\"KEY\"]"]),
    (TAGS, "comment.json", &["Failed to decode tags file: ", "json:2: delete the comment"]),
    (SNAPSHOT, "one-line-keyring.json", &["one-line-keyring.json", "snapshot"]),
];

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
    (FOLDER, "dir-macos-copy", &["._agent.json"], &["\"name\": \"web-1\""]),
    (FOLDER, "dir-capital-extension", &["[WARN]", "agent.JSON"], &[]),
    (FOLDER, "dir-txt-extension", &["[WARN]", "agent.json.txt"], &[]),
    (SNAPSHOT, "crlf.snap", &["previously known node: peer: 127.45.0.9:7946"], &[]),
    (HANDLER, "crlf-sh.sh", &["[WARN]", "crlf-sh.sh", "carriage return"], &[]),
    (HANDLER, "crlf-env.sh", &["[WARN]", "crlf-env.sh", "carriage return"], &[]),
];

fn program() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_villein"));
    command.env_remove("SERF_RPC_ADDR");
    command
}

fn input(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/inputs").join(name)
}

/// Where a test has its copy of a file.
fn copy_of(name: &str, test: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("inputs-{test}")).join(name)
}

/// A copy that an agent may write to.
fn copy(name: &str, test: &str) -> PathBuf {
    let copy = copy_of(name, test);
    fs::create_dir_all(copy.parent().expect("it is in a folder")).expect("the folder is ours");
    fs::copy(input(name), &copy).expect("the file is there");
    copy
}

/// Everything that was printed; it holds none of the keys.
fn printed(output: &Output) -> String {
    let text = [&output.stdout[..], &output.stderr].concat();
    let text = String::from_utf8(text).expect("the output is text");
    check_secrets(&text);
    text
}

fn check_secrets(text: &str) {
    assert!(!SECRETS.iter().any(|secret| text.contains(secret)), "a key is shown: {text}");
}

/// Which of these words are not there.
fn missing<'a>(text: &str, words: &[&'a str]) -> Vec<&'a str> {
    words.iter().copied().filter(|word| !text.contains(word)).collect()
}

#[test]
fn validate_judges_files_as_people_save_them() {
    let mut wrong = Vec::new();
    for Judged(name, status, words) in VALIDATED {
        let named_by = [("keyring.json", "keyring_file"), ("tags-file.json", "tags_file")];
        let path = match named_by.iter().find(|(end, _)| name.ends_with(end)) {
            Some((_, key)) => {
                let config = copy(name, "validated").with_extension("config");
                let text = format!("{{\"{key}\": \"{}\"}}", input(name).display());
                fs::write(&config, text).expect("the folder is ours");
                config
            }
            None => input(name),
        };
        let output = program().arg("validate").arg(&path).output().expect("the program starts");
        let text = printed(&output);
        let missing = missing(&text, words);
        if output.status.code() != Some(status) || !missing.is_empty() {
            wrong.push(format!("{name}: {:?}, without {missing:?}\n{text}\n", output.status));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.concat());
}

#[test]
fn agents_refuse_files_with_a_remedy() {
    let mut wrong = Vec::new();
    for (flag, name, words) in REFUSED {
        let mut agent = Started::new(Runtime::Smol, flag, name);
        let is_running = agent.said.contains("EventMemberJoin");
        let status = if is_running { None } else { agent.child.0.wait().expect("it is our child").code() };
        let text = agent.end();
        let missing = missing(&text, words);
        if status != Some(1) || !missing.is_empty() {
            wrong.push(format!("{flag}={name}: {status:?}, without {missing:?}\n{text}\n"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.concat());
    let kept = copy_of("one-line-keyring.json", Runtime::Smol.name());
    let same = fs::read(input("one-line-keyring.json")).expect("the file is there");
    assert_eq!(fs::read(kept).expect("the agent leaves it"), same, "no snapshot is made of another file");
}

#[test]
fn an_address_with_a_carriage_return_is_shown_without_it() {
    let variables = fs::read_to_string(input("crlf.env")).expect("the file is there");
    let (name, value) = variables.trim_end_matches('\n').split_once('=').expect("it sets a variable");
    assert!(value.ends_with('\r'));
    let output = program().arg("members").env(name, value).output().expect("the program starts");
    let text = printed(&output);
    assert_eq!(output.status.code(), Some(1), "nobody listens there: {text}");
    assert!(text.contains("127.45.0.1:7373") && !text.contains('\r'), "{text:?}");
}

on_every_runtime! {
    agents_run_with_files_as_people_save_them,
    keys_are_changed_with_white_space_around_them,
}

/// An agent, which is killed when dropped.
struct Started {
    child: Spawned,
    output: BufReader<ChildStdout>,
    /// Its output so far.
    said: String,
}

impl Started {
    /// Starts it with this file; it is ready, or has ended.
    fn new(runtime: Runtime, flag: &str, name: &str) -> Started {
        let path = if flag == SNAPSHOT { copy(name, runtime.name()) } else { input(name) };
        let mut command = program();
        command.args(["agent", "-rpc-addr=127.0.0.1:0", &runtime.flag()]).stdout(Stdio::piped());
        command.arg(format!("{flag}={}", path.display()));
        if !name.starts_with("bind-") {
            command.arg(format!("-bind={}:0", runtime.here("127.45.1.1")));
        }
        let mut child = command.spawn().expect("the program starts");
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut agent = Started { child: Spawned(child), output, said: String::new() };
        while !agent.said.contains("EventMemberJoin")
            && agent.output.read_line(&mut agent.said).expect("the output is text") > 0
        {}
        agent
    }

    /// Output of a client about it; empty if the agent has ended.
    fn ask(&self, words: &[&str]) -> String {
        let rpc = self.said.split("RPC addr: '").nth(1).and_then(|rest| rest.split('\'').next());
        let Some(rpc) = rpc else { return String::new() };
        let output = program().args(words).arg(format!("-rpc-addr={rpc}")).output();
        let output = output.expect("the program starts");
        String::from_utf8([output.stdout, output.stderr].concat()).expect("the output is text")
    }

    /// Everything that it has said; who has answered a client has said what is to be said at the start.
    fn end(mut self) -> String {
        // It may have ended already.
        let _ = self.child.0.kill();
        self.output.read_to_string(&mut self.said).expect("the output is text");
        check_secrets(&self.said);
        std::mem::take(&mut self.said)
    }
}

fn agents_run_with_files_as_people_save_them(runtime: Runtime) {
    let mut wrong = Vec::new();
    for (flag, name, said, shown) in RUNS {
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
        let missing = [missing(&text, said), missing(&members, shown)].concat();
        if !members.contains("\"members\": [") || !missing.is_empty() {
            wrong.push(format!("{flag}={name}: without {missing:?}\n{text}\n{members}\n"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.concat());
}

fn keys_are_changed_with_white_space_around_them(runtime: Runtime) {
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
