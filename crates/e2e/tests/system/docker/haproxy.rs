//! HAProxy with the package's template, and a client that counts lost requests.

use super::site::Site;
use crate::harness::{clients, machine};
use crate::support::host::http;
use crate::support::{TempDir, wait_until};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

const TEMPLATE: &str = include_str!("../../../../dist/examples/services/haproxy.cfg.j2");

/// Hands the listening socket over, as Debian's service does, and appends the servers to `reloads` as one line.
const RELOAD: &str = r#"cd "$(dirname "$0")" || exit
haproxy -D -p haproxy.pid -f haproxy.cfg $(test -S stats && echo -x stats) -sf $(cat haproxy.pid 2>/dev/null) || exit
echo $(awk '$1 == "server" { print $3 }' haproxy.cfg | sort) >> reloads"#;

/// The address of the load balancer.
pub(crate) fn front(number: u8) -> String {
    format!("127.54.{number}.1:8080")
}

/// The configuration of an agent that runs HAProxy for the service `web`.
pub(super) fn config(number: u8, dir: &TempDir) -> Value {
    let stats = format!("{} level admin expose-fd listeners", dir.path("stats").display());
    let template = TEMPLATE
        .replace("    user haproxy\n    group haproxy", "    nbthread 1")
        .replace("/var/lib/haproxy/stats mode 600 level user", &stats)
        .replace(":{{ port }}", &front(number));
    fs::write(dir.path("haproxy.j2"), template).expect("the directory is writable");
    json!({"files": [{
        "path": dir.path("haproxy.cfg"), "template": dir.path("haproxy.j2"), "keep_last": true,
        "reload": dir.script("reload", RELOAD),
    }]})
}

/// Waits until HAProxy has been reloaded with exactly these containers, at their present ports.
pub(super) fn balances(site: &Site, names: &[&str]) {
    let addresses: BTreeSet<String> = names.iter().map(|name| site.address(name)).collect();
    let (wanted, reloads) = (Vec::from_iter(addresses).join(" "), || site.lb.dir.read("reloads"));
    let is_last = || reloads().lines().last() == Some(&wanted);
    wait_until(&format!("HAProxy has {names:?} at {wanted}"), is_last, reloads);
}

/// Sends one request after the other until it is dropped.
pub(crate) struct Client {
    /// For each request, the name of the container that answered, or what went wrong.
    answers: Arc<Mutex<Vec<Result<String, String>>>>,
    is_done: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Client {
    pub(crate) fn start(number: u8) -> Client {
        machine::assert_quiet();
        let (answers, is_done) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
        let (list, is_over) = (Arc::clone(&answers), Arc::clone(&is_done));
        let thread = thread::spawn(move || {
            while !is_over.load(Ordering::Relaxed) {
                let answer = match http(&front(number), "GET /cgi-bin/name", "", "") {
                    (200, name) if !name.is_empty() => Ok(name),
                    other => Err(format!("{other:?}")),
                };
                list.lock().expect("no holder panics").push(answer);
                thread::park_timeout(clients::PAUSE);
            }
        });
        Client { answers, is_done, thread: Some(thread) }
    }

    pub(super) fn answers(&self) -> Vec<Result<String, String>> {
        self.answers.lock().expect("no holder panics").clone()
    }

    /// Waits until exactly these containers answer new requests, and returns the requests lost since the last call.
    pub(crate) fn served_by(&self, names: &[&str]) -> Vec<String> {
        self.answers_until(names).into_iter().filter_map(Result::err).collect()
    }

    fn answers_until(&self, names: &[&str]) -> Vec<Result<String, String>> {
        let enough = self.answers().len() + 2 * names.len() + 1;
        let wanted: BTreeSet<&str> = names.iter().copied().collect();
        let is_so = || {
            let answers = self.answers();
            let last = answers.iter().rev().take(2 * names.len());
            answers.len() >= enough
                && last.map(|one| one.as_deref().unwrap_or("")).collect::<BTreeSet<_>>() == wanted
        };
        wait_until(&format!("{names:?} answer"), is_so, || format!("{:?}", self.answers()));
        std::mem::take(&mut self.answers.lock().expect("no holder panics"))
    }

    #[track_caller]
    pub(crate) fn loses_nothing(&self, names: &[&str]) {
        let answers = self.answers_until(names);
        if let Some(first) = answers.iter().position(Result::is_err) {
            let lost = answers.iter().filter(|answer| answer.is_err()).count();
            let around = &answers[first.saturating_sub(6)..answers.len().min(first + 7)];
            panic!("{lost} of {} requests were lost, from number {first} on: {around:?}", answers.len());
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.is_done.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
