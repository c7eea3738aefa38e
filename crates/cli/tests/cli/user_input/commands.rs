//! Command lines against a cluster: what each prints, and on which hosts it runs something.

use super::{Agent, WorkDir, cases, eventually, run, signal};
use nix::pty::openpty;
use nix::sys::signal::Signal;
use std::fs::{self, File};
use std::io::Read;
use std::process::{Command, Stdio};

/// No host counts as failed while a test has it frozen.
const SETTINGS: &str =
    r#"{"encrypt_key": "MDEyMzQ1Njc4OWFiY2RlZg==", "failure_after": "10m", "exec": {"allow": ["./mark *"]}}"#;

struct Cluster {
    agents: Vec<Agent>,
    dir: WorkDir,
}

impl Cluster {
    fn new(net: u8) -> Cluster {
        let dir = WorkDir::new(&format!("commands-{net}"));
        dir.write("exec.json", SETTINGS, 0o600);
        dir.write("mark", "#!/bin/sh\necho $SERF_SELF_NAME \"$@\" >> marks\n", 0o755);
        let start = |(number, name): (u8, &str)| {
            let ip = format!("127.45.{net}.{number}");
            let role = if name == "db1" { "" } else { "-tag=role=web" };
            let line = format!(
                "-node={name} -bind={ip} -rpc-addr={ip}:7373 -join=127.45.{net}.1 -config-file=exec.json {role}"
            );
            Agent::new(&dir, name, &line.split_whitespace().collect::<Vec<_>>())
        };
        let cluster = Cluster { agents: (1..).zip(["web1", "web2", "db1"]).map(start).collect(), dir };
        assert_eq!(run(&mut cluster.shell("villein wait -count=3")), (Some(0), "3\n".to_owned()));
        cluster
    }

    fn shell(&self, line: &str) -> Command {
        let mut command = self.dir.command("/bin/sh");
        command.args(["-c", line]).env("SERF_RPC_ADDR", self.agents[0].rpc());
        command
    }

    fn on_terminal(&self, line: &str) -> (Option<i32>, String) {
        let pty = openpty(None, None).expect("there are terminals");
        let side = || pty.slave.try_clone().expect("it is open");
        // Children of other tests may inherit the terminal, so a mark ends the output.
        let mut shell = self.shell(&format!("{line}; status=$?; printf '\\0'; exit $status"));
        let mut child = shell.stdout(side()).stderr(side()).spawn().expect("the shell starts");
        let (mut screen, mut printed, mut byte) = (File::from(pty.master), Vec::new(), [0]);
        while screen.read_exact(&mut byte).is_ok() && byte != [0] {
            printed.extend(byte);
        }
        (child.wait().expect("it is our child").code(), String::from_utf8_lossy(&printed).into_owned())
    }

    /// Takes what the hosts have noted.
    fn marks(&self) -> String {
        let marks = self.dir.read("marks");
        self.dir.write("marks", "", 0o644);
        let mut lines: Vec<&str> = marks.lines().collect();
        lines.sort_unstable();
        lines.join(", ")
    }

    /// Does something while the agent of db1 is frozen, and checks that db1 runs nothing of it afterwards.
    fn without_db1(&self, action: impl FnOnce()) {
        let db1 = &self.agents[2];
        signal(&db1.child, Signal::SIGSTOP);
        let state = format!("/proc/{}/stat", db1.child.id());
        assert!(eventually(|| fs::read_to_string(&state).is_ok_and(|state| state.contains(") T "))));
        action();
        signal(&db1.child, Signal::SIGCONT);
        assert!(eventually(|| run(&mut self.shell("villein exec -node=db1 ./mark later")).0 == Some(0)));
        assert!(eventually(|| db1.output().contains("): ./mark later")));
        assert!(!db1.output().contains("./mark now"), "{}", db1.output());
    }
}

#[test]
fn command_lines_succeed_or_give_a_hint() {
    check(&Cluster::new(3), include_str!("../../inputs/commands.txt"));
}

#[test]
fn habits_of_other_tools_work_or_name_the_right_form() {
    check(&Cluster::new(21), include_str!("../../inputs/habits.txt"));
}

fn check(cluster: &Cluster, table: &'static str) {
    let wrong = cases(table).into_iter().filter_map(|case| {
        let (status, text) = match case.input.strip_prefix("tty ") {
            Some(line) => cluster.on_terminal(line),
            None => run(&mut cluster.shell(case.input)),
        };
        let (ran, wanted) = (cluster.marks(), case.words.iter().find_map(|words| words.strip_prefix("ran ")));
        let holds = |words: &&str| match words.strip_prefix("not ") {
            Some(words) => !text.contains(words),
            None => words.starts_with("ran ") || text.contains(words),
        };
        let is_right = status == case.verdict.parse().ok()
            && ran == wanted.unwrap_or("")
            && case.words.iter().all(holds);
        (!is_right).then(|| format!("{}\n{:?}\n{status:?}, ran {ran:?}\n{text}\n", case.input, case.words))
    });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn exec_starts_on_no_host_after_ctrl_c() {
    let cluster = Cluster::new(4);
    cluster.without_db1(|| {
        let mut exec = cluster.shell("exec villein exec -- ./mark now");
        let exec = exec.stdout(Stdio::piped()).spawn().expect("the shell starts");
        // db1 is asked before the others.
        assert!(eventually(|| cluster.dir.read("marks").lines().count() == 2));
        signal(&exec, Signal::SIGINT);
        let output = exec.wait_with_output().expect("it is our child");
        assert!(String::from_utf8_lossy(&output.stdout).contains("no answer: db1"), "{output:?}");
    });
}

#[test]
fn exec_stops_at_a_timed_out_host_by_default() {
    let cluster = Cluster::new(5);
    cluster.without_db1(|| {
        for (flag, stops) in [("", true), ("-stop-after=0", false)] {
            let (status, text) =
                run(&mut cluster.shell(&format!("villein exec -at-once=1 -timeout=1s {flag} ./mark now")));
            assert!(status == Some(2) && text.contains("no answer: db1") && text.contains("web2"), "{text}");
            assert_eq!(text.contains("not asked: web1 web2"), stops, "{text}");
        }
    });
}

#[test]
fn services_lists_jobs_only_on_a_terminal() {
    let cluster = Cluster::new(34);
    let register = "villein register -service=backup -portless -tag=job=daily -check=none";
    assert_eq!(run(&mut cluster.shell(register)).0, Some(0));

    let (status, shown) = cluster.on_terminal("villein services");
    assert!(status == Some(0) && shown.contains("backup  scheduled job, on time"), "{shown}");
    for line in ["villein services", "villein services -format=json"] {
        let (_, piped) = run(&mut cluster.shell(line));
        assert!(!piped.contains("backup"), "{piped}");
    }
}

#[test]
fn status_sets_exit_status_and_members_detects_a_terminal() {
    let cluster = Cluster::new(9);
    let first_line = |line: &str| {
        let (status, printed) = run(&mut cluster.shell(line));
        (status.unwrap_or(-1), printed.lines().next().unwrap_or_default().to_owned())
    };
    assert!(eventually(
        || first_line("villein status") == (0, "Nothing is wrong. All 3 hosts are alive.".to_owned())
    ));
    signal(&cluster.agents[1].child, Signal::SIGKILL);
    assert!(eventually(|| run(&mut cluster.shell("villein members -status=failed")).1.starts_with("web2")));
    assert_eq!(first_line("villein status"), (1, "1 critical problem. 2 of 3 hosts are alive.".to_owned()));
    assert_eq!(first_line("villein status web2"), (1, "1 critical problem. web2 has failed.".to_owned()));
    for wrong in ["-rpc-addr=127.45.9.9:7373", "-format=xml", "-nonsense", "web9", "web2 -nonsense"] {
        assert_eq!(first_line(&format!("villein status {wrong}")).0, 2, "{wrong}");
    }

    let shown = |line: &str| {
        cluster.on_terminal(&format!("export NO_COLOR=1 TERM=xterm; {line}")).1.replace('\r', "")
    };
    let table = shown("villein members");
    let rows: Vec<Vec<&str>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(rows[0], ["NAME", "ADDRESS", "STATE", "TAGS"]);
    assert_eq!(
        (&rows[1][..3], &rows[1][5..]),
        (&["web2", "127.45.9.2:7946", "failed"][..], &["ago", "role=web"][..])
    );
    let (_, piped) = run(&mut cluster.shell("villein members"));
    assert!(piped.starts_with("db1 "), "{piped}");
    let as_serf = "ln -s \"$(command -v villein)\" serf; ./serf members";
    for line in [as_serf, "villein members -format=text", "TERM=dumb villein members"] {
        assert_eq!(shown(line), piped.replace("   \n", "\n"), "{line}");
    }
    assert_eq!(shown("villein members -detailed"), run(&mut cluster.shell("villein members -detailed")).1);
}
