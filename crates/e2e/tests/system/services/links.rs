//! Paths in the directory of a service's user, whose links must give that user nothing more.

use crate::consul::isolated;
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Program, Runtime, TempDir, first, run, wait_until};
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use villein_host::fs::files;

const USER: u32 = 4321;
const REFUSAL: &str = "is a link of user 4321";

/// `app` and `app/tls` belong to the user. `private` and its `site.pem` belong to root.
struct Site(TempDir);

impl Site {
    fn new() -> Site {
        let site = Site(TempDir::new("links"));
        site.directory("app", USER, 0o755);
        site.directory("app/tls", USER, 0o755);
        site.directory("private", 0, 0o700);
        site.file("private/site.pem", 0, "of root");
        site
    }

    fn path(&self, name: &str) -> String {
        self.0.path(name).display().to_string()
    }

    fn give(&self, name: &str, uid: u32, mode: u32) {
        lchown(self.path(name), Some(uid), None).expect("root may");
        fs::set_permissions(self.path(name), Permissions::from_mode(mode)).expect("root may");
    }

    fn directory(&self, name: &str, uid: u32, mode: u32) {
        fs::create_dir(self.path(name)).expect("it is new");
        self.give(name, uid, mode);
    }

    fn file(&self, name: &str, uid: u32, text: &str) {
        fs::write(self.path(name), text).expect("root may");
        self.give(name, uid, 0o600);
    }

    fn link(&self, name: &str, uid: u32, target: &str) {
        symlink(target, self.path(name)).expect("it is new");
        lchown(self.path(name), Some(uid), None).expect("root may");
    }

    fn wait_for(&self, name: &str, text: &str, host: &Host) {
        wait_until(&format!("{name} has {text}"), || self.0.read(name) == text, || host.agent.output());
    }

    #[track_caller]
    fn assert_untouched(&self) {
        let found = fs::metadata(self.path("private/site.pem")).expect("it exists");
        assert_eq!((found.uid(), found.mode() & 0o777), (0, 0o600));
        assert_eq!(self.0.read("private/site.pem"), "of root");
        assert_eq!(fs::read_dir(self.path("private")).expect("it exists").count(), 1);
    }
}

/// An agent whose key `k` has the value `one`.
fn agent(config: Value) -> Host {
    let host = Host::new("n1", "127.0.0.1", Runtime::Smol, |_| config);
    succeeds(&host, "init");
    succeeds(&host, "kv put k one");
    host
}

#[test]
fn link_to_what_its_user_does_not_own_is_neither_read_nor_written() {
    isolated(|| {
        let site = Site::new();
        site.directory("sticky", 0, 0o1777);
        site.directory("group", 0, 0o775);
        site.file("app/own", USER, "");
        site.link("of-root", 0, "private/site.pem");
        for (name, target) in [
            ("app/file", "../private/site.pem"),
            ("app/dir", "../private"),
            ("app/dangling", "../private/new"),
            ("app/chain", "../of-root"),
            ("app/here", "."),
            ("app/magic", format!("/proc/self/root{}", site.path("private")).as_str()),
            ("sticky/own", "../app/own"),
            ("group/dir", "../private"),
        ] {
            site.link(name, USER, target);
        }
        for name in ["app/hard", "group/hard", "sticky/hard"] {
            fs::hard_link(site.path("private/site.pem"), site.path(name)).expect("it is new");
        }
        fs::hard_link(site.path("of-root"), site.path("app/hard-symbolic")).expect("it is new");
        mkfifo(&site.0.path("app/pipe"), Mode::S_IRWXU).expect("it is new");
        site.give("app/pipe", USER, 0o600);

        for (name, words) in [
            ("app/file", REFUSAL),
            ("app/dir/site.pem", REFUSAL),
            ("app/dangling", REFUSAL),
            ("app/chain", REFUSAL),
            ("app/here/../private/site.pem", REFUSAL),
            ("app/magic/site.pem", REFUSAL),
            ("sticky/own", REFUSAL),
            ("group/dir/site.pem", REFUSAL),
            ("app/hard", "hard link"),
            ("group/hard", "hard link"),
            ("sticky/hard", "hard link"),
            ("app/hard-symbolic", "hard link"),
            ("app/pipe", "not a regular file"),
        ] {
            let path = site.0.path(name);
            for result in
                [files::read(&path).map(drop), files::save(&path, b"new"), files::check_savable(&path)]
            {
                assert!(result.as_ref().is_err_and(|why| why.contains(words)), "{name}: {result:?}");
            }
        }
        assert!(files::remove(&site.0.path("app/dir/site.pem")).is_err());
        site.assert_untouched();
    });
}

#[test]
fn links_of_root_and_links_to_a_users_own_files_are_followed() {
    isolated(|| {
        let site = Site::new();
        site.file("app/own", USER, "");
        site.link("app/current", USER, "tls");
        site.link("app/absolute", USER, &site.path("app/current/"));
        site.link("app/tls/file", USER, "../../app/own");
        site.link("app/of-root", 0, "../private");
        fs::hard_link(site.path("private/site.pem"), site.path("private/hard")).expect("it is new");

        for (name, real) in [
            ("app/current/a", "app/tls/a"),
            ("app/absolute/a", "app/tls/a"),
            ("app/current/../b", "app/b"),
            ("app/current/file", "app/own"),
            ("app/of-root/hard", "private/hard"),
        ] {
            assert_eq!(files::save(&site.0.path(name), name.as_bytes()), Ok(()));
            assert_eq!(files::read_existing(&site.0.path(name)), Ok(name.as_bytes().to_vec()));
            assert_eq!(site.0.read(real), name);
        }
    });
}

#[test]
fn commands_refuse_a_users_link_and_read_standard_input() {
    isolated(|| {
        let site = Site::new();
        site.link("app/dir", USER, "../private");
        let host = agent(json!({}));

        let start = "agent -bind=127.0.0.2 -rpc-addr=127.0.0.2:7373";
        for command in [
            "render -format=hosts -out={}",
            "render {}",
            "kv put stolen @{}",
            "validate {}",
            "join -token-file={}",
            &format!("{start} -snapshot={{}}"),
            &format!("{start} -record={{}}.new"),
            &format!("{start} -rpc-socket={{}}.new"),
        ] {
            let printed = villein(&host, &command.replace("{}", &site.path("app/dir/site.pem")));
            assert!(
                printed.status != Some(0) && format!("{printed:?}").contains(REFUSAL),
                "{command}: {printed:?}"
            );
        }
        site.assert_untouched();

        // In another user's namespace, /dev/stdin and /proc/self belong to an unmapped user.
        fs::copy(Program::Villein.path(), site.path("villein")).expect("there is room");
        site.file("config", USER, r#"{"bind": "127.0.0.2"}"#);
        site.give("", 0, 0o755);
        for wrapper in ["", "setpriv --reuid=4321", "setpriv --reuid=4321 unshare --map-root-user"] {
            let line = format!("{wrapper} sh -c 'cat config | ./villein validate /dev/stdin'");
            let printed = run(Command::new("sh").args(["-c", &line]).current_dir(site.path("")));
            assert_eq!(printed.status, Some(0), "{line}: {printed:?}");
        }
    });
}

#[test]
fn planted_drafts_and_backups_are_replaced_and_a_refused_path_is_in_status() {
    isolated(|| {
        let site = Site::new();
        site.file("app/tls/f", USER, "original");
        for end in ["villein", "villein-old", "villein-new", "before-villein"] {
            site.link(&format!("app/tls/.f.{end}"), 0, "../../private/site.pem");
        }
        site.link("app/dir", USER, "../private");
        let host = agent(json!({"catalog_socket": site.path("app/socket"), "files": [
            {"path": site.path("app/tls/f"), "key": "k", "check": "test ! -L {}", "reload": "true"},
            {"path": site.path("app/dir/site.pem"), "key": "k"},
        ]}));

        site.wait_for("app/tls/f", "one", &host);
        assert_eq!(site.0.read("app/tls/.f.before-villein"), "original");
        assert_eq!(fs::metadata(site.path("app/socket")).expect("it is bound").mode() & 0o777, 0o666);
        let status = || villein(&host, "status").stdout;
        first("the refusal", status, |text| text.contains(REFUSAL) && text.contains("use a path without it"));
        site.assert_untouched();

        // The package validates before each reload.
        let validated = villein(&host, &format!("validate {}", host.dir.path("etc").display()));
        assert!(validated.status == Some(0) && format!("{validated:?}").contains(REFUSAL), "{validated:?}");

        fs::remove_file(site.path("app/dir")).expect("it exists");
        site.directory("app/dir", USER, 0o755);
        site.wait_for("app/dir/site.pem", "one", &host);
    });
}

#[test]
fn directory_that_is_swapped_for_a_link_during_writes_leaves_roots_files_untouched() {
    isolated(|| {
        let site = Site::new();
        site.link("app/swap", USER, "../private");

        // A refused file is retried only after a pause, so many independent files make the attempts.
        let names = (0..30).map(|number| number.to_string()).chain(["site.pem".to_owned()]);
        let entries = names.enumerate().map(|(number, name)| {
            let mut entry = json!({"path": site.path(&format!("app/tls/{name}")), "key": "k"});
            if number % 2 == 0 {
                entry["owner"] = json!(USER.to_string());
            }
            if number % 3 == 0 {
                entry["reload"] = json!(format!("true {name}"));
            }
            entry
        });
        let host = agent(json!({"files": entries.collect::<Vec<_>>()}));
        site.wait_for("app/tls/site.pem", "one", &host);

        let [tls, swap] = ["app/tls", "app/swap"].map(|name| site.0.path(name));
        let is_done = AtomicBool::new(false);
        thread::scope(|scope| {
            let _stop = Stop(&is_done);
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    renameat_with(CWD, &tls, CWD, &swap, RenameFlags::EXCHANGE).expect("both exist");
                }
            });

            for value in ["two", "three", "four"] {
                succeeds(&host, &format!("kv put k {value}"));
                let is_written = || (0..30).any(|number| site.0.read(&format!("app/tls/{number}")) == value);
                wait_until("a file is written", is_written, || host.agent.output());
            }
            first("a refusal", || host.agent.output(), |log| log.contains(REFUSAL));
            race(&tls.join("site.pem"));
        });
        drop(host);
        site.assert_untouched();
    });
}

/// Makes the agent's calls without its pauses, until both outcomes have come up often.
fn race(path: &Path) {
    let mut written = 0;
    let mut refused = 0;
    for _ in 0..1_000_000 {
        match files::save(path, b"new") {
            Ok(()) => written += 1,
            Err(_) => refused += 1,
        }
        assert_ne!(files::read(path), Ok(Some(b"of root".to_vec())));
        if written >= 200 && refused >= 200 {
            return;
        }
    }
    panic!("only {written} writes and {refused} refusals");
}

/// Ends the swapping, also if the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
