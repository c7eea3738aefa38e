//! Agent startup: what is printed, on which stream, and with which exit status.

use crate::agents::lifecycle::{FREE, agent, empty_dir, start_in, write};
use crate::support::Agent;
use std::fs::{self, Permissions};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

/// Status, standard output and standard error of an agent that does not start.
fn refused(flags: &[&str]) -> (Option<i32>, String, String) {
    let output = agent(flags).output().expect("the program starts");
    let text = |bytes| String::from_utf8(bytes).expect("the output is text");
    (output.status.code(), text(output.stdout), text(output.stderr))
}

#[test]
fn stack_size_is_set_by_the_agent_and_not_for_handlers() {
    let mut command = agent(&FREE);
    command
        .args(["-log-level=debug", "-event-handler=*=echo stack=$RUST_MIN_STACK"])
        .env("RUST_MIN_STACK", "16384");
    Agent::spawn(command, "").wait_for("stack=16384");
}

#[test]
fn invalid_flags_are_reported_on_stdout() {
    let big = format!("-tag=big={}", "x".repeat(510));
    let before = [
        ("-tag=novalue", "Error: Invalid tag: 'novalue'"),
        (
            "-retry-interval=5",
            "Error: time: missing unit in duration \"5\"\n\n\
             -retry-interval: write a number with its unit and no space, like 5s, 1m30s or 24h",
        ),
        ("-event-handler=bogus=x.sh", "Invalid event script: Event 'bogus' invoking 'x.sh'"),
        ("-iface=nosuch0", "Invalid network interface: nosuch0: no such network interface"),
        ("-log-level=bogus", "Invalid log level: BOGUS. Valid log levels are: [TRACE DEBUG INFO WARN ERR]"),
        ("-bind=127.0.0.1:99999", "Invalid bind address: address 99999: invalid port"),
        (
            "-bind=127.0.0.1:7946:1",
            "Invalid bind address: address 127.0.0.1:7946:1: too many colons in address",
        ),
        ("-advertise=bogus host", "Invalid advertise address: lookup bogus host: no such host"),
        ("-encrypt=!!", "Invalid encryption key: illegal base64 data at input byte 0"),
        ("-profile=LAN", "Unknown profile: LAN"),
        ("-runtime=bogus", "Invalid runtime: bogus. Valid runtimes are: [auto smol glommio]"),
        ("-runtime=Smol", "Invalid runtime: Smol. Valid runtimes are: [auto smol glommio]"),
    ];
    for (flag, message) in before {
        let expected = (Some(1), format!("==> {message}\n"), String::new());
        assert_eq!(refused(&[&FREE[..], &[flag]].concat()), expected, "{flag}");
    }
    let after = [
        (
            "-protocol=1",
            "Failed to start the Serf agent: Error creating Serf: Protocol version '1' too low. Must be in range: [2, 5]",
        ),
        (
            "-protocol=260",
            "Failed to start the Serf agent: Error creating Serf: Protocol version '260' too high. Must be in range: [2, 5]",
        ),
        (
            &big,
            "Failed to start the Serf agent: Error creating Serf: Encoded length of tags exceeds limit of 512 bytes \
             (names 3 + values 510 + encoding 6 = 519 bytes)",
        ),
        (
            "-encrypt=YWJj",
            "Failed to start the Serf agent: Error creating Serf: Failed to create memberlist: key size must be 16, 24 or 32 bytes",
        ),
        (
            "-rpc-addr=127.0.0.1",
            "Error starting RPC listener: listen tcp: address 127.0.0.1: missing port in address\n\n\
             command line: 'rpc_addr': '127.0.0.1' does not have the form of an address: write 127.0.0.1:7373",
        ),
    ];
    for (flag, message) in after {
        let expected = (Some(1), format!("==> Starting Serf agent...\n==> {message}\n"), String::new());
        assert_eq!(refused(&[&FREE[..], &[flag]].concat()), expected, "{flag}");
    }
}

#[test]
fn warnings_precede_the_startup_error() {
    let flags = ["-role=web", "-retry-interval=10ms", "-iface=lo", "-bind=0.0.0.0:0", "-profile=x", "word"];
    let expected = "==> Deprecation warning: 'Role' has been replaced with 'Tags'\n\
                    ==> Warning: 'RetryInterval' is too low. Setting to 1s\n\
                    ==> Using interface 'lo' address '127.0.0.1'\n\
                    ==> Unknown profile: x\n";
    let warning = "A word is ignored, because it belongs to no flag.\n";
    assert_eq!(refused(&flags), (Some(1), expected.to_owned(), warning.to_owned()));
}

#[test]
fn rpc_port_is_bound_before_gossip_starts() {
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let addr = taken.local_addr().expect("it is bound");
    let (status, stdout, _) = refused(&["-bind=192.0.2.1", &format!("-rpc-addr={addr}")]);
    let message = format!("Error starting RPC listener: listen tcp {addr}: bind: address already in use");
    assert_eq!((status, stdout), (Some(1), format!("==> Starting Serf agent...\n==> {message}\n")));
}

#[test]
fn state_files_are_opened_before_sockets() {
    let dir = empty_dir("kept");
    write(&dir, "t.json", "{\"a\": 1}");
    write(&dir, "k.json", "[\"***\"]");
    fs::create_dir(dir.join("d")).expect("the directory is writable");
    let setup = "Failed to setup the Serf agent";
    let create = "Failed to start the Serf agent: Error creating Serf: Failed to setup snapshot: failed to open snapshot";
    let no_key = "k.json:1: '[0]': write a base64 key; 'villein keygen' generates one";
    let refused = [
        (
            &["-tags-file=t.json"][..],
            format!(
                "{setup}: Failed to decode tags file: json: cannot unmarshal number into Go value of type string\n\n\
                 t.json:1: 'a': put it in double quotes"
            ),
        ),
        (&["-tags-file=none", "-role=x"], format!("{setup}: Tags config not allowed while using tag files")),
        (&["-tags-file=d"], format!("{setup}: Failed to read tags file: read d: is a directory")),
        (
            &["-keyring-file=none"],
            format!(
                "{setup}: stat none: no such file or directory: correct the path, or set encrypt_key so that the agent creates the file"
            ),
        ),
        (
            &["-keyring-file=k.json"],
            format!(
                "{setup}: Failed to decode key from keyring: illegal base64 data at input byte 0\n\n{no_key}"
            ),
        ),
        (
            &["-keyring-file=k.json", "-encrypt=AAAAAAAAAAAAAAAAAAAAAA=="],
            format!(
                "{setup}: Failed to decode key from keyring: illegal base64 data at input byte 0\n\n{no_key}"
            ),
        ),
        (&["-snapshot=none/s"], format!("{create}: open none/s: no such file or directory")),
    ];
    for (flags, message) in refused {
        // No address is needed to find this out, and a bad one is not noticed.
        let output = agent(&["-bind=192.0.2.1"]).args(flags).current_dir(&dir).output();
        let output = output.expect("the program starts");
        let stdout = String::from_utf8(output.stdout).expect("the output is text");
        assert!(stdout.ends_with(&format!("==> Starting Serf agent...\n==> {message}\n")), "{stdout}");
        assert_eq!(output.status.code(), Some(1));
    }
}

#[test]
fn restored_tags_and_keys_are_logged() {
    let dir = empty_dir("restored");
    write(&dir, "t.json", "{\"a\": \"b\", \"c\": null}");
    write(&dir, "k.json", "[\"AAAAAAAAAAAAAAAAAAAAAA==\", \"MDEyMzQ1Njc4OWFiY2RlZg==\"]");
    let flags = ["-tags-file=t.json", "-keyring-file=k.json", "-snapshot=s"];
    let text = start_in(&dir, &flags);
    assert!(text.contains("Encrypted: true\n                       Snapshot: true\n"), "{text}");
    let tags = text.find("[INFO] agent: Restored 2 tag(s) from t.json\n");
    let keys = text.find("[INFO] agent: Restored keyring with 2 keys from k.json\n");
    assert!(tags.is_some() && tags < keys, "{text}");
}

#[test]
fn keyring_file_is_created_from_the_encrypt_flag() {
    let dir = empty_dir("keyring");
    let (first, second) = ("AAAAAAAAAAAAAAAAAAAAAA==", "MDEyMzQ1Njc4OWFiY2RlZg==");
    let flags = |key: &str| ["-keyring-file=k.json".to_owned(), format!("-encrypt={key}")];
    let log = |flags: &[String]| {
        let text = start_in(&dir, flags);
        assert!(text.contains("Encrypted: true\n"), "{text}");
        text
    };
    let text = log(&flags(first));
    assert!(
        text.contains("[INFO] agent: Created the keyring file k.json with the encryption key\n"),
        "{text}"
    );
    let path = dir.join("k.json");
    let kept = || fs::read_to_string(&path).expect("it is there");
    assert_eq!(kept(), format!("[\n  \"{first}\"\n]"));
    assert_eq!(fs::metadata(&path).expect("it is there").permissions().mode() & 0o777, 0o600);
    // A restart with the same flags, also after another key has become the primary one.
    write(&dir, "k.json", &format!("[\"{second}\", \"{first}\"]"));
    let text = log(&flags(first));
    assert!(text.contains("Restored keyring with 2 keys") && !text.contains("is ignored"), "{text}");
    assert!(log(&flags(first)[..1]).contains("Restored keyring with 2 keys"));
    write(&dir, "k.json", &format!("[\"{second}\"]"));
    let text = log(&flags(first));
    assert!(text.contains("[WARN] agent: the configured encryption key is ignored, "), "{text}");
    assert!(text.contains("Restored keyring with 1 keys"), "{text}");
    assert_eq!(kept(), format!("[\"{second}\"]"));
    // A key that is none makes no file, and neither does a directory that is not there.
    for (flags, why) in [
        (["-keyring-file=new.json", "-encrypt=YWJj"], "stat new.json: no such file or directory"),
        (
            ["-keyring-file=no/k.json", "-encrypt=AAAAAAAAAAAAAAAAAAAAAA=="],
            "Failed to write keyring file: open no/k.json: no such file or directory",
        ),
    ] {
        let output = agent(&FREE).args(flags).current_dir(&dir).output().expect("the program starts");
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(stdout.ends_with(&format!("Failed to setup the Serf agent: {why}\n")), "{stdout}");
    }
    assert!(!dir.join("new.json").exists());
}

#[test]
fn json_log_sends_startup_errors_to_stderr() {
    let dir = empty_dir("json");
    let written = |name: &str, text: &str| write(&dir, name, text);
    written("c.json", "{\"log_format\": \"json\", \"profile\": \"x\"}");
    written("bogus.json", "{\"log_format\": \"json\", \"bogus\": 1}");
    let cases = [
        (&["-config-file=c.json"][..], "Unknown profile: x"),
        (&["-config-file=bogus.json"], "Error decoding 'bogus.json': 1 error(s) decoding:"),
        (
            &["-config-file=none", "-log-format=json"],
            "Error reading 'none': open none: no such file or directory",
        ),
        (&["-tag=x", "-log-format=json"], "Error: Invalid tag: 'x'"),
        (&["-profile=\x1b[31m", "-log-format=json"], "Unknown profile: \\x1b[31m"),
        (&["-retry-interval=5", "-log-format=json"], "Error: time: missing unit in duration \"5\""),
    ];
    for (flags, message) in cases {
        let output = agent(&FREE).args(flags).current_dir(&dir).output().expect("the program starts");
        assert_eq!((output.status.code(), output.stdout), (Some(1), Vec::new()), "{flags:?}");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(stderr.lines().next(), Some(&*format!("==> {message}")));
    }
}

#[test]
fn validate_reports_file_line_and_key() {
    let dir = empty_dir("validate");
    for name in ["d", "d/x.json", "empty"] {
        fs::create_dir(dir.join(name)).expect("the directory is writable");
    }
    std::os::unix::fs::symlink("nowhere", dir.join("d/aa.json")).expect("the directory is writable");
    write(&dir, "good.json", "{\"bind\": \"127.0.0.1\", \"retry_interval\": \"1ms\"}");
    write(&dir, "d/a.json", "{\"encrypt_key\": \"AAAA\",\n\"event_handler\": []}");
    write(&dir, "d/b.json", "{\"keyring_file\": \"k.json\",\n\"keyring_file\": \"d/k.json\"}");
    write(&dir, "d/c.json", "{\"encrypt_key\": \"AAAAAAAAAAAAAAAAAAAAAA==\", \"bind\": \"127.0.0.1\"}");
    fs::set_permissions(dir.join("d/c.json"), Permissions::from_mode(0o640)).expect("the file is ours");
    let validate = |paths: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_villein"));
        let output = command.arg("validate").args(paths).current_dir(&dir).output();
        let output = output.expect("the program starts");
        (output.status.code(), String::from_utf8(output.stdout).expect("the output is text"))
    };
    let low = "good.json:1: 'retry_interval': Warning: 'RetryInterval' is too low. Setting to 1s\n";
    assert_eq!(validate(&["good.json"]), (Some(0), format!("{low}good.json: ok\n")));
    let expected = "d/a.json:1: 'encrypt_key': the file is world-readable and contains a key or token that gives access to the \
                    cluster: run chmod o-r on it\n\
                    d/a.json:1: 'encrypt_key': key size must be 16, 24 or 32 bytes: \
                    this has no effect, because another file overrides the key\n\
                    d/a.json:2: 'event_handler': is unknown; did you mean 'event_handlers'?\n\
                    d/aa.json: open d/aa.json: no such file or directory\n\
                    d/b.json:1: 'keyring_file': is repeated on line 2, and only the last value applies\n\
                    d/c.json: ok\n\
                    none: open none: no such file or directory\n";
    assert_eq!(validate(&["d", "none"]), (Some(1), expected.to_owned()));
    write(&dir, "d/k.json", "[\"MDEyMzQ1Njc4OWFiY2RlZg==\"]");
    let ignored = "d/c.json:1: 'encrypt_key': the configured encryption key is ignored, ";
    let (_, text) = validate(&["d"]);
    assert!(text.contains(ignored) && text.contains("\nd/c.json: ok\n"), "{text}");
    let none = "empty: no file in this directory ends in .json\n";
    assert_eq!(validate(&["empty"]), (Some(1), none.to_owned()));
    assert_eq!(validate(&["empty", "good.json"]).0, Some(0));
    let (status, text) = validate(&[]);
    assert_eq!(status, Some(1));
    assert!(
        text.starts_with("At least one file or directory must be specified.\n") && text.contains("in a pipe"),
        "{text}"
    );
}
