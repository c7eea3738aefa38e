//! The observer watches real HAProxy and nginx processes. What it relies on is not documented by either.
//!
//! Each test has a loopback address of its own.

use super::{Running, can_run, wait_for};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::ffi::OsStrExt;
use tempfile::TempDir;
use villein_host::os::readers::Observer;
use villein_model::io::processes::{Family, Gap, Observation, ProcessId, Reader};

const PORT: u16 = 18_080;

/// It includes the generated file through a pattern and an absolute link.
const NGINX_MAIN: &str =
    "daemon off; pid DIR/pid; error_log DIR/log; events {} http { access_log off; include enabled/*; }";

struct Site {
    observer: Observer,
    address: String,
    dir: TempDir,
}

impl Site {
    fn new(number: u8) -> Option<Site> {
        let dir = tempfile::tempdir().expect("the temporary directory can be made");
        let address = format!("127.42.77.{number}");
        can_run(&["haproxy", "nginx", "unshare"]).then(|| Site {
            observer: Observer::default(),
            address,
            dir,
        })
    }

    /// Replaces a file, as the agent does.
    fn write(&self, name: &str, text: &str) {
        let text =
            text.replace("DIR", &self.dir.path().display().to_string()).replace("ADDRESS", &self.address);
        let draft = self.dir.path().join("draft");
        fs::write(&draft, text)
            .and_then(|()| fs::rename(&draft, self.dir.path().join(name)))
            .expect("it is ours");
    }

    fn write_haproxy(&self, more: &str) {
        let text = format!(
            "global\n maxconn 50\n nbthread 2\ndefaults\n mode http\n timeout client 5m\n timeout server 5m\n timeout connect 5s\n\
             frontend web\n bind ADDRESS:{PORT}\n{more}\n"
        );
        self.write("lb.cfg", &text);
    }

    fn write_nginx(&self, more: &str) {
        self.write(
            "lb.cfg",
            &format!("server {{ listen ADDRESS:{PORT}; {more} }} # {}", "padding ".repeat(40)),
        );
    }

    fn start(&self, script: &str) -> Running {
        Running::start(script, &self.dir)
    }

    fn look(&mut self) -> Observation {
        self.observer.observe(&[self.dir.path().join("lb.cfg").as_os_str().as_bytes().to_vec()])
    }

    /// Waits until the only reader is idle, and in a wanted state.
    #[track_caller]
    fn idle_reader(&mut self, is_wanted: impl Fn(&Reader) -> bool) -> Reader {
        let is_done =
            |seen: &Observation| matches!(&seen.readers[..], [one] if !one.is_busy && is_wanted(one));
        wait_for(|| self.look(), is_done).readers.remove(0)
    }

    /// A request that never ends keeps its worker alive.
    fn hold_connection(&self) -> TcpStream {
        let connect = || TcpStream::connect((&*self.address, PORT)).expect("the program listens");
        let mut held = connect();
        held.write_all(b"GET / HTTP/1.1\r\n").expect("there is room");

        // The answer to a later connection shows that the worker has accepted this one.
        let mut later = connect();
        later
            .write_all(b"GET / HTTP/1.0\r\n\r\n")
            .and_then(|()| later.read_exact(&mut [0]))
            .expect("it answers");
        held
    }
}

fn accepting(reader: &Reader) -> Vec<ProcessId> {
    reader.workers.iter().filter(|worker| worker.accepts).map(|worker| worker.id).collect()
}

/// A good file, a rejected one, a frozen master, and a graceful stop. `write` gets the port of a further listener.
fn assert_master_is_followed(
    site: &mut Site,
    master: &Running,
    signals: [Signal; 2],
    write: impl Fn(&Site, u16),
) {
    let [reload, stop] = signals;
    let signal = |signal| kill(master.pid(), signal).expect("the master runs");
    // Without `-W`, an HAProxy that has bound its ports looks like a lone one until it forks its worker.
    let first = site.idle_reader(|reader| matches!(accepting(reader)[..], [worker] if worker != reader.id));
    assert_eq!((first.id.pid, first.shares_network), (master.0.id(), true));

    let _old_client = site.hold_connection();
    write(site, PORT + 1);
    signal(reload);
    let loaded =
        site.idle_reader(|reader| accepting(reader).len() == 1 && accepting(reader) != accepting(&first));
    assert_eq!((loaded.id, loaded.workers.len()), (first.id, 2), "the old worker drains: {loaded:?}");

    let _occupant = TcpListener::bind((&*site.address, PORT + 2)).expect("the port is free");
    write(site, PORT + 2);
    signal(reload);
    let is_rejected = |seen: &Observation| {
        let [reader] = &seen.readers[..] else { panic!("it is no reader during its load: {seen:?}") };
        !reader.is_busy && reader.bytes_read > loaded.bytes_read && accepting(reader) == accepting(&loaded)
    };
    wait_for(|| site.look(), is_rejected);

    write(site, PORT + 1);
    signal(Signal::SIGSTOP);
    let state = || fs::read_to_string(format!("/proc/{}/stat", master.pid())).expect("the master runs");
    wait_for(state, |stat| stat.contains(") T "));
    signal(reload);
    assert!(site.look().readers[0].is_busy, "a signal is pending");
    signal(Signal::SIGCONT);
    site.idle_reader(|reader| accepting(reader).len() == 1 && accepting(reader) != accepting(&loaded));

    let _last_client = site.hold_connection();
    signal(stop);
    wait_for(|| site.look(), |seen| seen.readers.is_empty());
    assert!(!state().contains(") Z "), "the master waits for its workers");
}

#[test]
fn haproxy_master_is_followed_through_reloads() {
    for (number, flag, keyword) in [(1, "-W", ""), (2, "", "global\n master-worker")] {
        let Some(mut site) = Site::new(number) else { return };
        site.write_haproxy(keyword);
        let master = site.start(&format!("exec haproxy {flag} -db -q -f lb.cfg 2>log"));
        let write = |site: &Site, port| site.write_haproxy(&format!(" bind ADDRESS:{port}\n{keyword}"));
        assert_master_is_followed(&mut site, &master, [Signal::SIGUSR2, Signal::SIGUSR1], write);
    }
}

#[test]
fn nginx_master_is_followed_through_reloads() {
    let Some(mut site) = Site::new(3) else { return };
    site.write("main.conf", NGINX_MAIN);
    site.write_nginx("");
    let master =
        site.start("mkdir enabled; ln -s $PWD/lb.cfg enabled; exec nginx -e stderr -p $PWD -c main.conf");
    let write = |site: &Site, port| site.write_nginx(&format!("listen ADDRESS:{port};"));
    assert_master_is_followed(&mut site, &master, [Signal::SIGHUP, Signal::SIGQUIT], write);
}

#[test]
fn lone_haproxy_in_a_chroot_is_a_reader_until_it_hands_over() {
    let Some(mut site) = Site::new(4) else { return };
    site.write_haproxy("global\n chroot DIR/empty");
    let old = site.start("mkdir empty; exec haproxy -db -f $PWD/lb.cfg");
    let first = site.idle_reader(|reader| accepting(reader) == [reader.id]);
    assert_eq!((first.family, first.bytes_read), (Family::HaProxy, None));

    let _client = site.hold_connection();
    site.observer = Observer::default();
    let leftover = site.start("exec haproxy -db -f $PWD/lb.cfg");
    wait_for(|| site.look(), |seen| seen.readers.iter().flat_map(accepting).count() == 2);

    let new = site.start(&format!("exec haproxy -db -f $PWD/lb.cfg -sf {} {}", old.pid(), leftover.pid()));
    site.idle_reader(|reader| reader.id.pid == new.0.id());
    site.observer = Observer::default();
    assert_eq!(site.look().readers.len(), 1, "a new agent ignores the process that drains");
}

#[test]
fn haproxy_without_tcp_listeners_is_a_reader() {
    let unix = "frontend web\n timeout client 5s\n bind DIR/socket\n";
    let udp = "log-forward logs\n dgram-bind ADDRESS:18080\n log ADDRESS:18081 local0\n";
    for (text, workers) in [(unix, 1), (udp, 0)] {
        let Some(mut site) = Site::new(5) else { return };
        site.write("lb.cfg", &format!("global\n maxconn 50\n{text}"));
        let _master = site.start("exec haproxy -W -db -q -f $PWD");
        site.idle_reader(|reader| accepting(reader).len() == workers);
    }
}

#[test]
fn nginx_in_a_container_reads_the_file_under_another_path() {
    let Some(mut site) = Site::new(6) else { return };
    site.write("nginx.conf", NGINX_MAIN);
    site.write_nginx("");
    // Its main file is the one that is built into Debian's executable.
    let _master = site.start(
        "mkdir enabled; ln -s /etc/nginx/lb.cfg enabled
        exec unshare --mount --net sh -c 'ip link set lo up && mount --bind . /etc/nginx && exec nginx -e stderr'",
    );
    let reader = site.idle_reader(|reader| accepting(reader).len() == 1);
    assert_eq!((reader.family, reader.shares_network), (Family::Nginx, false));

    let other = site.observer.observe(&[site.dir.path().join("log").as_os_str().as_bytes().to_vec()]);
    assert_eq!(other.readers, []);
}

#[test]
fn nginx_after_a_binary_upgrade_is_the_new_master() {
    let Some(mut site) = Site::new(7) else { return };
    site.write("main.conf", NGINX_MAIN);
    site.write_nginx("");
    // nginx refuses the upgrade while it has the parent that has started it.
    let mut shell = site.start(
        "mkdir enabled; ln lb.cfg enabled; $(command -v nginx) -e stderr -c $PWD/main.conf &
        while test ! -e pid && kill -0 $!; do sleep 0.05; done",
    );
    shell.0.wait().expect("it is ours");
    let first = site.idle_reader(|reader| accepting(reader).len() == 1);
    let old = Pid::from_raw(first.id.pid.cast_signed());

    kill(old, Signal::SIGUSR2).expect("the master runs");
    let is_shared = |seen: &Observation| seen.readers.iter().map(|reader| reader.workers.len()).eq([1, 1]);
    wait_for(|| site.look(), is_shared);
    kill(old, Signal::SIGQUIT).expect("the master runs");
    site.idle_reader(|reader| reader.id != first.id && accepting(reader).len() == 1);
}

#[test]
fn program_of_another_user_is_a_gap() {
    let Some(mut site) = Site::new(8) else { return };
    site.write_haproxy("");
    let _master = site.start("exec haproxy -W -db -q -f lb.cfg");
    site.idle_reader(|_| true);

    // This ID belongs to one thread, and decides who may open a process's files in `/proc`.
    let as_nobody = || {
        nix::unistd::setfsuid(65_534.into());
        site.look()
    };
    let seen = std::thread::scope(|scope| scope.spawn(as_nobody).join()).expect("it does not panic");
    assert_eq!(seen, Observation { gap: Some(Gap::NoPermission), ..Observation::default() });
}
