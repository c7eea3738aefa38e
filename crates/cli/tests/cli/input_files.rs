//! Errors for the files in `tests/inputs`: each names the file, line, key and character, and gives a remedy.

use crate::agents::input_files::{
    CONFIG, KEYS, SNAPSHOT, Started, TAGS, UNREADABLE, UNSEEN, check_secrets, copy, copy_of, input, missing,
    program,
};
use crate::support::{Runtime, TempDir};
use std::fs;
use std::process::Output;

const CHARACTER: &str = "invalid character";

/// A file about which `validate` ends with this status, and says these words.
struct Expected(&'static str, i32, &'static [&'static str]);

const VALIDATED: [Expected; 30] = [
    Expected("agent.hcl", 1, &["agent.hcl:1: ", "this looks like HCL", "write JSON"]),
    Expected("agent.yaml", 1, &["agent.yaml:1: ", "this looks like YAML", "write JSON"]),
    Expected("bind-full-width.json", 1, &["json:1: 'bind': ", "U+FF11"]),
    Expected("bind-netmask.json", 1, &["json:1: 'bind': ", "netmask"]),
    Expected("bom.json", 0, &["ok"]),
    Expected("comment.json", 0, &["ok"]),
    Expected("cp1252-tag.json", 1, &["json:1: 'tags[site]': ", UNREADABLE]),
    Expected("curly-quotes.json", 1, &["json:1: ", CHARACTER, "'“'", "write \" instead of “ (U+201C)"]),
    Expected("dir-capital-extension", 1, &["agent.JSON"]),
    Expected("dir-macos-copy", 0, &["agent.json: ok"]),
    Expected("dir-txt-extension", 1, &["agent.json.txt"]),
    Expected("duration-without-unit.json", 1, &["json:2: 'retry_interval': ", "missing unit", "like 5s"]),
    Expected("empty-key.json", 0, &["json:1: 'encrypt_key': ", "empty"]),
    Expected("full-width-colon.json", 1, &["json:1: ", CHARACTER, "'：'", "write : instead of ： (U+FF1A)"]),
    Expected(
        "handler-capital-type.json",
        1,
        &["json:1: 'event_handlers[0]': ", "did you mean 'user:deploy'"],
    ),
    Expected("handler-star-in-name.json", 0, &["json:1: 'event_handlers[0]': ", "*"]),
    Expected(
        "hex-key.json",
        1,
        &["json:1: 'encrypt_key': ", "key size must be", "the key is in hexadecimal; use base64"],
    ),
    Expected("join-two-in-one.json", 1, &["json:1: 'retry_join[0]': ", "','"]),
    Expected("key-trailing-space.json", 0, &["ok"]),
    Expected("no-break-space.json", 1, &["json:1: ", CHARACTER, "plain space", "no-break space (U+00A0)"]),
    Expected("shift-jis-osaka.json", 1, &["json:1: 'node_name': ", UNREADABLE]),
    Expected("shift-jis-tokyo.json", 1, &["json:1: 'node_name': ", UNREADABLE]),
    Expected("tag-spaces.json", 0, &["json:1: 'tags[role ]': its name ends ", UNSEEN, "ok"]),
    Expected("trailing-comma.json", 0, &["ok"]),
    Expected("utf16-without-mark.json", 1, &["mark.json:1: ", "contains NUL bytes", "iconv"]),
    Expected("utf16.json", 0, &["ok"]),
    // Named by a configuration file.
    Expected("bom-keyring.json", 0, &["ok"]),
    Expected("bom-tags-file.json", 0, &["ok"]),
    Expected("one-line-keyring.json", 0, &["ok"]),
    Expected("number-in-tags-file.json", 1, &["tags-file.json:1: 'rack': ", "put it in double quotes"]),
];

/// Files with which no agent starts, and the words that say why.
const REFUSED: [(&str, &str, &[&str]); 18] = [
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
        CONFIG,
        "utf16-without-mark.json",
        &["invalid character '\\x00' looking for", "mark.json:1: the file contains NUL bytes", "iconv"],
    ),
    (TAGS, "utf16-without-mark.json", &["Failed to decode tags file: ", "contains NUL bytes", "iconv"]),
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

/// Everything that was printed; it holds none of the keys.
fn printed(output: &Output) -> String {
    let text = [&output.stdout[..], &output.stderr].concat();
    let text = String::from_utf8(text).expect("the output is text");
    check_secrets(&text);
    text
}

#[test]
fn validate_gives_the_expected_result_for_each_file() {
    // `validate` refuses the default address on a machine without a private one, so valid files are merged with this one.
    let dir = TempDir::new("validated");
    let loopback = dir.path("loopback.json");
    fs::write(&loopback, r#"{"bind": "127.0.0.1"}"#).expect("the directory is writable");

    let mut wrong = Vec::new();
    for Expected(name, status, words) in VALIDATED {
        let named_by = [("keyring.json", "keyring_file"), ("tags-file.json", "tags_file")];
        let path = match named_by.iter().find(|(end, _)| name.ends_with(end)) {
            Some((_, key)) => {
                let config = copy(name, "validated").with_extension("config");
                let text = format!("{{\"{key}\": \"{}\"}}", input(name).display());
                fs::write(&config, text).expect("the directory is writable");
                config
            }
            None => input(name),
        };

        let mut validate = program();
        validate.arg("validate").args((status == 0).then_some(&loopback)).arg(&path);
        let output = validate.output().expect("the program starts");
        let text = printed(&output).replace(&format!("{}: ok\n", loopback.display()), "");
        let missing = missing(&text, words);
        if output.status.code() != Some(status) || !missing.is_empty() {
            wrong.push(format!("{name}: {:?}, without {missing:?}\n{text}\n", output.status));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.concat());
}

#[test]
fn invalid_files_are_refused_with_a_remedy() {
    let mut wrong = Vec::new();
    for (flag, name, words) in REFUSED {
        let mut agent = Started::new(Runtime::Smol, flag, name);
        let is_running = agent.log.contains("EventMemberJoin");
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
fn carriage_return_is_stripped_from_the_rpc_address() {
    let variables = fs::read_to_string(input("crlf.env")).expect("the file is there");
    let (name, value) = variables.trim_end_matches('\n').split_once('=').expect("it sets a variable");
    assert!(value.ends_with('\r'));
    let output = program().arg("members").env(name, value).output().expect("the program starts");
    let text = printed(&output);
    assert_eq!(output.status.code(), Some(1), "nobody listens there: {text}");
    assert!(text.contains("127.45.0.1:7373") && !text.contains('\r'), "{text:?}");
}
