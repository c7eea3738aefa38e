//! Full, read-only and shared disks. An agent reports what it cannot store and keeps running, and what it has stored is
//! intact (agent.md 13 to 15, 20.7).

use crate::harness::{available, exists, on_every_runtime};
use crate::support::host::{Host, succeeds};
use crate::support::{Agent, Kind, Printed, Program, Runtime, TempDir, client, run, wait_until};
use serde_json::json;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::PathBuf;
use std::process::Command;

on_every_runtime! {
    full_disk_is_survived,
    read_only_disk_is_survived,
    read_only_directory_is_survived,
    snapshot_is_locked_by_one_agent,
    crash_leftovers_do_not_block_startup,
    log_on_a_full_disk_is_survived,
    member_with_a_new_join_token_starts_on_a_read_only_disk,
}

const KEY: &str = "5K9OtfP7efFrNKe5WCQvXvnaXJ5cWP0SvXiwe0kkjM4=";
const OTHER_KEY: &str = "QW5vdGhlciBrZXkgb2YgdGhpcnR5LXR3byBieXRlcyE=";
const TAGS: &str = "{\n  \"role\": \"web\"\n}";

fn is_root() -> bool {
    let root = run(Command::new("id").arg("-u")).stdout.trim() == "0";
    available("root (for mounts of a test's own)", root)
}

fn can_mount() -> bool {
    is_root() && available("`unshare` (Debian's package `util-linux`)", exists("unshare"))
}

/// An agent that keeps everything in one directory, and another that its snapshot knows.
struct Keeper {
    runtime: Runtime,
    dir: TempDir,
    net: u8,
    peer: Agent,
}

impl Keeper {
    fn new(runtime: Runtime, name: &str, net: u8) -> Keeper {
        let key = format!("-encrypt={KEY}");
        let ip = runtime.here(&format!("127.64.{net}.1"));
        let peer = Agent::on_loopback(runtime, &ip, "peer", &[&key]);
        let keeper = Keeper { runtime, dir: TempDir::new(name), net, peer };
        // A page of a disk, to the last byte.
        let known = format!("alive: peer {ip}:7946\nclock: 5\n#");
        let snapshot = format!("{known}{}\n", "#".repeat(4095 - known.len()));
        for (file, text) in [
            ("snapshot", snapshot.as_str()),
            ("tags.json", TAGS),
            ("keys.json", &format!("[\n  \"{KEY}\"\n]")),
        ] {
            std::fs::write(keeper.dir.path(file), text).expect("the file can be written");
        }
        keeper
    }

    fn ip(&self) -> String {
        self.runtime.here(&format!("127.64.{}.2", self.net))
    }

    fn flags(&self) -> Vec<String> {
        let flag = |name: &str, file: &str| format!("-{name}={}", self.dir.path(file).display());
        vec![
            "-node=keeper".to_owned(),
            format!("-bind={}", self.ip()),
            format!("-rpc-addr={}:7373", self.ip()),
            flag("snapshot", "snapshot"),
            flag("tags-file", "tags.json"),
            flag("keyring-file", "keys.json"),
        ]
    }

    /// Starts it by way of these words.
    fn start_by(&self, args: &[&str]) -> Agent {
        let mut command = Command::new(args[0]);
        let kind = Kind::from(self.runtime);
        let agent = kind.command();
        command.args(&args[1..]).arg(agent.get_program()).args(agent.get_args()).args(self.flags());
        Agent::start(kind, command, &format!("{}:7373", self.ip()))
    }

    /// Starts it where the directory is a small disk with the same files; `then` is done to the disk before.
    fn start_on_disk(&self, then: &str) -> Agent {
        let script = format!(
            "set -e; files=$(mktemp -d); cp -p {0}/* $files; mount -t tmpfs -o size=64k none {0}; \
             cp -p $files/* {0}; rm -r $files; {then}; exec \"$@\"",
            self.dir.root().display()
        );
        self.start_by(&["unshare", "--mount", "sh", "-c", &script, "sh"])
    }

    /// A file of the directory as the agent sees it.
    fn seen_by(&self, agent: &Agent, file: &str) -> PathBuf {
        let path = self.dir.path(file);
        let path = path.strip_prefix("/").expect("the directory's path is absolute");
        PathBuf::from(format!("/proc/{}/root", agent.pid())).join(path)
    }

    fn read(&self, agent: &Agent, file: &str) -> String {
        let path = self.seen_by(agent, file);
        String::from_utf8_lossy(&std::fs::read(path).expect("the file is there")).into_owned()
    }

    /// The two have found each other.
    fn wait_for_both(&self) {
        let seen = || client(Program::Villein, &self.peer, &["members", "-status=alive"]).stdout;
        wait_until("the peer sees both", || seen().lines().count() == 2, seen);
    }

    /// Changes that cannot be stored are refused with the reason.
    fn keeps_nothing(&self, agent: &Agent, why: &str) {
        agent.wait_for("[ERR] serf: Failed to update snapshot: ");
        let said = agent.output();
        let line = said.lines().find(|line| line.contains("Failed to update snapshot")).expect("it is said");
        assert!(line.contains("/snapshot") && line.ends_with(why), "{line}");
        let tags = client(Program::Villein, agent, &["tags", "-set", "role=db"]);
        assert_eq!(tags.status, Some(1), "{tags:?}");
        assert!(tags.stdout.starts_with("Error setting tags: Failed to write tags file: "), "{tags:?}");
        assert!(tags.stdout.trim_end().ends_with(why), "{tags:?}");
        let shown = client(Program::Villein, agent, &["members", "-name=keeper", "-tag=role=web"]);
        assert_eq!(shown.stdout.lines().count(), 1, "{shown:?}");
        assert_eq!(self.read(agent, "tags.json"), TAGS);
        let before = self.read(agent, "keys.json");
        let keys = client(Program::Villein, agent, &["keys", &format!("-install={OTHER_KEY}")]);
        assert_eq!(keys.status, Some(1), "{keys:?}");
        let told = format!("{why} (changed in memory, undone by a restart)");
        assert!(keys.stdout.contains("keeper") && keys.stdout.contains(&told), "{keys:?}");
        assert_eq!(self.read(agent, "keys.json"), before);
    }

    /// What is changed now is kept, and an end keeps the rest.
    fn keeps_everything(&self, mut agent: Agent) {
        let done = |args: &[&str]| {
            let printed = client(Program::Villein, &agent, args);
            assert_eq!(printed.status, Some(0), "{printed:?}");
        };
        done(&["tags", "-set", "role=db"]);
        assert_eq!(self.read(&agent, "tags.json"), TAGS.replace("web", "db"));
        done(&["keys", &format!("-use={OTHER_KEY}")]);
        assert_eq!(self.read(&agent, "keys.json"), format!("[\n  \"{OTHER_KEY}\",\n  \"{KEY}\"\n]"));
        let disk = std::fs::File::open(self.seen_by(&agent, "")).expect("the disk is there");
        agent.signal("TERM");
        agent.wait();
        // The disk is there as long as somebody holds it.
        let disk = PathBuf::from(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&disk)));
        let snapshot = std::fs::read_to_string(disk.join("snapshot")).expect("the snapshot is there");
        for member in ["alive: peer ", "alive: keeper "] {
            assert!(snapshot.contains(member), "{snapshot}");
        }
        let is_ours =
            |line: &str| ["# until: ", "# restarts: ", "# owner: "].iter().any(|kind| line.starts_with(kind));
        let is_whole = snapshot.lines().all(|line| is_ours(line) || !line.contains('#'));
        assert!(snapshot.ends_with('\n') && is_whole, "{snapshot}");
        let mut files: Vec<_> = std::fs::read_dir(disk).expect("it is a directory").flatten().collect();
        // There is no events file where none could be made at the start.
        files.retain(|file| file.file_name() != "filler" && file.file_name() != "snapshot.events");
        assert_eq!(files.len(), 3, "{files:?}");
    }
}

fn full_disk_is_survived(runtime: Runtime) {
    if !can_mount() {
        return;
    }
    let keeper = Keeper::new(runtime, "full", 8);
    let filler = keeper.dir.path("filler").display().to_string();
    let agent = keeper.start_on_disk(&format!("cat /dev/zero > {filler} 2> /dev/null || true"));
    keeper.wait_for_both();
    keeper.keeps_nothing(&agent, "no space left on device");
    // What was read at the start is there as it was.
    assert_eq!(keeper.read(&agent, "snapshot"), keeper.dir.read("snapshot"));
    std::fs::write(keeper.seen_by(&agent, "filler"), "").expect("the disk can be emptied");
    keeper.keeps_everything(agent);
}

fn read_only_disk_is_survived(runtime: Runtime) {
    if !can_mount() || !available("`nsenter` (Debian's package `util-linux`)", exists("nsenter")) {
        return;
    }
    let keeper = Keeper::new(runtime, "read-only", 9);
    let dir = keeper.dir.root().display().to_string();
    let agent = keeper.start_on_disk(&format!("mount -o remount,ro {dir}"));
    for what in ["tags", "keyring"] {
        agent.wait_for(&format!("[WARN] agent: the {what} file cannot be written: open {dir}/"));
    }
    keeper.wait_for_both();
    keeper.keeps_nothing(&agent, "read-only file system");
    assert_eq!(keeper.read(&agent, "snapshot"), keeper.dir.read("snapshot"));
    let pid = agent.pid().to_string();
    let mount = ["--target", &pid, "--mount", "mount", "-o", "remount,rw", &dir];
    let remounted = run(Command::new("nsenter").args(mount));
    assert_eq!(remounted.status, Some(0), "{remounted:?}");
    keeper.keeps_everything(agent);
}

/// Who may write its files but not their directory cannot replace them, and writes into them.
fn read_only_directory_is_survived(runtime: Runtime) {
    if !is_root() || !available("`setpriv` (Debian's package `util-linux`)", exists("setpriv")) {
        return;
    }
    let nobody = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"];
    let reaches = run(Command::new(nobody[0]).args(&nobody[1..]).args([Program::Villein.path(), "version"]));
    if !available("a program that everybody can run", reaches.status == Some(0)) {
        return;
    }
    let keeper = Keeper::new(runtime, "folder", 10);
    // A snapshot that ends in the middle of a line has to be written anew.
    let torn = format!("alive: peer 127.64.{}.1:7946\nalive: gone 127.64.0.9:7946\nnot-al", keeper.net);
    std::fs::write(keeper.dir.path("snapshot"), runtime.here(&torn)).expect("the file can be written");
    for file in ["snapshot", "tags.json", "keys.json"] {
        chown(keeper.dir.path(file), Some(65534), Some(65534)).expect("root may do that");
    }
    let mode = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(keeper.dir.root(), mode).expect("root may do that");
    let agent = keeper.start_by(&nobody);
    keeper.wait_for_both();
    let snapshot = || keeper.dir.read("snapshot");
    wait_until(
        "the snapshot is whole",
        || snapshot().ends_with('\n') && !snapshot().contains("not-al"),
        snapshot,
    );
    let install = client(Program::Villein, &agent, &["keys", &format!("-install={OTHER_KEY}")]);
    assert_eq!(install.status, Some(0), "{install:?}");
    keeper.keeps_everything(agent);
}

fn snapshot_is_locked_by_one_agent(runtime: Runtime) {
    let dir = TempDir::new("locked");
    let flag = format!("-snapshot={}", dir.path("snapshot").display());
    let mut first = Agent::on_loopback(runtime, &runtime.here("127.64.11.1"), "first", &[&flag]);
    let snapshot = || dir.read("snapshot");
    wait_until("the first one writes", || snapshot().contains("alive: first "), snapshot);
    let second = || -> Printed {
        let args = ["-node=second", "-bind=127.64.11.2", "-rpc-addr=127.64.11.2:7373"];
        run(Kind::from(runtime).command().args(args.map(|word| runtime.here(word))).arg(&flag))
    };
    let refused = second();
    assert_eq!(refused.status, Some(1), "{refused:?}");
    let why = "another agent is using this file (each agent needs a snapshot of its own)";
    assert!(
        refused.stdout.contains("failed to open snapshot") && refused.stdout.contains(why),
        "{refused:?}"
    );
    assert!(!snapshot().contains("second"));
    // It belongs to nobody as soon as its agent is gone, however that went.
    first.signal("KILL");
    first.wait();
    drop(Agent::on_loopback(runtime, &runtime.here("127.64.11.2"), "second", &[&flag]));
}

fn crash_leftovers_do_not_block_startup(runtime: Runtime) {
    let dir = TempDir::new("leftovers");
    let flag = |file: &str, name: &str| format!("-{name}={}", dir.path(file).display());
    for (file, text) in [
        ("snapshot", "alive: other 127.64.12.9:7946\nclo"),
        ("snapshot.compact", "alive: half 127.64.12."),
        (".tags.json.villein", "{\"ro"),
        // Somebody's directory cannot be removed.
        ("stuck", "alive: other 127.64.12.9:7946\nclo"),
        ("stuck.compact/x", ""),
    ] {
        let path = dir.path(file);
        std::fs::create_dir_all(path.parent().expect("it has a directory")).expect("a directory can be made");
        std::fs::write(path, text).expect("the file can be written");
    }
    let args = [flag("snapshot", "snapshot"), flag("tags.json", "tags-file")];
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let agent = Agent::on_loopback(runtime, &runtime.here("127.64.12.1"), "swept", &args);
    let snapshot = || dir.read("snapshot");
    wait_until("the snapshot is whole", || snapshot().contains("alive: swept "), snapshot);
    assert!(snapshot().contains("\nalive: other ") && !snapshot().contains("half"), "{}", snapshot());
    let tags = client(Program::Villein, &agent, &["tags", "-set", "role=web"]);
    assert_eq!((tags.status, dir.read("tags.json")), (Some(0), TAGS.to_owned()), "{tags:?}");
    assert!(!dir.path("snapshot.compact").exists() && !dir.path(".tags.json.villein").exists());
    let stuck =
        Agent::on_loopback(runtime, &runtime.here("127.64.12.2"), "stuck", &[&flag("stuck", "snapshot")]);
    let compact = dir.path("stuck.compact");
    stuck.wait_for(&format!("Failed to update snapshot: open {}: file exists", compact.display()));
    assert_eq!(dir.read("stuck"), "alive: other 127.64.12.9:7946\nclo");
    assert_eq!(client(Program::Villein, &stuck, &["members"]).status, Some(0));
}

/// What is lost there is only what it says.
fn log_on_a_full_disk_is_survived(runtime: Runtime) {
    let full = || std::fs::OpenOptions::new().write(true).open("/dev/full").expect("every Linux has it");
    let rpc = runtime.here("-rpc-addr=127.64.22.1:7373");
    let mut command = Kind::from(runtime).command();
    command.args(["-node=mute", &runtime.here("-bind=127.64.22.1"), &rpc, "-log-level=debug"]);
    let mut child = command.stdout(full()).stderr(full()).spawn().expect("the program starts");
    let ask =
        |args: &[&str]| run(Command::new(Program::Villein.path()).arg(args[0]).arg(&rpc).args(&args[1..]));
    wait_until("it answers", || ask(&["members"]).status == Some(0), || format!("{:?}", ask(&["members"])));
    for number in 0..20 {
        assert_eq!(ask(&["event", &format!("e{number}")]).status, Some(0));
    }
    let left = ask(&["leave"]);
    assert_eq!(left.stdout, "Graceful leave complete\n");
    assert_eq!(child.wait().expect("it is our child").code(), Some(0));
}

fn member_with_a_new_join_token_starts_on_a_read_only_disk(runtime: Runtime) {
    if !can_mount() {
        return;
    }
    let founder = Host::new("founder", &runtime.here("127.64.30.1"), runtime, |_| json!({}));
    let path = founder.dir.path("token");
    let store_token =
        |command| std::fs::write(&path, succeeds(&founder, command)).expect("the directory is writable");
    let members = |host: &Host| client(Program::Villein, &host.agent, &["members", "-status=alive"]).stdout;
    let wait_for_both =
        |host: &Host| wait_until("both are members", || members(host).lines().count() == 2, || members(host));
    store_token("init");
    let mut member =
        Host::new("member", &runtime.here("127.64.30.2"), runtime, |_| json!({"join_token_file": path}));
    wait_for_both(&founder);
    succeeds(&founder, "keys -rotate");
    store_token("token");

    let agent = Kind::from(runtime).command();
    let script = r#"mount --bind -o ro "$0" "$0" && exec "$@""#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", script]).arg(member.dir.root());
    command.arg(agent.get_program()).args(agent.get_args());
    member.replace("KILL", command);
    member.agent.wait_for("cannot store the join token");
    wait_for_both(&member);
}
