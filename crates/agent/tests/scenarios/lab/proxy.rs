//! A load balancer that reads `/lb.cfg`, and answers with the revision of the file that it runs.
//!
//! Words in the file decide what it does: it keeps its old file for `REJECT`, and dies of `CRASH`. Its check fails for `INVALID`.

use std::collections::BTreeMap;

use villein_agent::io::{Action, Input};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::processes::{Family, Gap, Observation, ProcessId, Reader, Worker};
use villein_model::io::{ChildId, ChildStatus, Kill, ProbeErrorKind};
use villein_sim::agents::world::Message;

pub(crate) const PORT: u16 = 7390;

#[derive(Default)]
pub(crate) struct Proxy {
    /// The contents that it runs; `None` while it is stopped.
    pub(crate) running: Option<String>,
    pub(crate) is_frozen: bool,
    /// Whether the agent sees its processes.
    pub(crate) is_visible: bool,
    /// Why the agent may miss processes.
    pub(crate) gap: Option<Gap>,
    /// The times that it has read its file, and that it has loaded it.
    pub(crate) reads: u64,
    pub(crate) loads: u32,
    /// The times that its master has been replaced.
    pub(crate) restarts: u32,
    /// Whether it accepts the signal and does nothing.
    pub(crate) is_deaf: bool,
    /// Whether `reload-lb` fails while it is stopped, as `nginx -s reload` does.
    pub(crate) needs_process: bool,
    /// For how long it ignores the signal after it has taken one.
    pub(crate) busy_time: Duration,
    pub(crate) busy_until: Instant,
    pub(crate) load_time: Duration,
    pub(crate) loading: Option<(Instant, String)>,
    /// The commands that have ended, and `ask` for each question.
    pub(crate) steps: Vec<&'static str>,
    /// The command that waits for it while it is frozen.
    pub(crate) hung: Option<ChildId>,
}

impl Proxy {
    pub(crate) fn count(&self, step: &str) -> usize {
        self.steps.iter().filter(|other| **other == step).count()
    }

    /// `None` if the action is not for it, and `Some(None)` if no answer comes.
    #[expect(clippy::option_option, reason = "both absences are explained above")]
    pub(super) fn perform(
        &mut self,
        action: Action<'_>,
        files: &BTreeMap<String, Text>,
        now: Instant,
    ) -> Option<Option<Message>> {
        if let Some((_, contents)) = self.loading.take_if(|(ready, _)| *ready <= now) {
            self.loads += 1;
            self.running = Some(contents).filter(|contents| !contents.contains("CRASH"));
        }
        let file = |path: &str| files.get(path).map_or_default(ToString::to_string);
        let exit = |id, status: i32, output: String| {
            Message::Exited(id, ChildStatus::Exited(status), output.into_bytes())
        };

        Some(match action {
            Action::Observe { id, .. } if self.is_visible || self.gap.is_some() => {
                Some(Input::Observed { id, observation: self.observe().into() }.into())
            }
            Action::ProbeUrl { id, probe } if probe.port == PORT => self.ask().map(|answer| match answer {
                Ok(body) => exit(id, 0, format!("HTTP/1.1 200 OK\n{body}")),
                Err(why) => {
                    Message::Exited(id, ChildStatus::ProbeFailed(ProbeErrorKind::Refused), why.into_bytes())
                }
            }),
            Action::Spawn { id, spawn } if spawn.command == b"ask-lb" => {
                self.hung = self.is_frozen.then_some(id);
                self.ask().map(|answer| answer.map_or_else(|why| exit(id, 1, why), |body| exit(id, 0, body)))
            }
            Action::Kill { id, how: Kill::Politely } if self.hung == Some(id) => {
                Some(Message::Exited(id, ChildStatus::Signaled(15), Vec::new()))
            }
            Action::Spawn { id, spawn } if spawn.command == b"reload-lb" => {
                self.steps.push("reload");
                let contents = file("/lb.cfg");
                if now < self.busy_until {
                    return Some(Some(exit(id, 0, String::new())));
                }
                self.busy_until = now + self.busy_time;
                self.reads += 1;
                if self.running.is_some() && !self.is_frozen && !self.is_deaf && !contents.contains("REJECT")
                {
                    self.loading = Some((now + self.load_time, contents));
                }
                Some(exit(id, (self.needs_process && self.running.is_none()).into(), String::new()))
            }
            Action::Spawn { id, spawn } => {
                let path = str::from_utf8(&spawn.command).ok()?.strip_prefix("check-lb ")?;
                self.steps.push("check");
                Some(exit(id, file(path).contains("INVALID").into(), String::new()))
            }
            _ => return None,
        })
    }

    fn observe(&self) -> Observation {
        let reader = Reader {
            id: ProcessId { pid: 1, start: self.restarts.into() },
            family: Family::HaProxy,
            is_busy: self.loading.is_some(),
            bytes_read: Some(self.reads * 1000),
            shares_network: true,
            workers: vec![Worker {
                id: ProcessId { pid: 2 + self.loads, start: self.restarts.into() },
                accepts: true,
            }],
        };
        Observation {
            readers: self.running.iter().filter(|_| self.is_visible).map(|_| reader.clone()).collect(),
            gap: self.gap,
            ..Observation::default()
        }
    }

    /// It listens only if its file has a line for that.
    fn ask(&mut self) -> Option<Result<String, String>> {
        self.steps.push("ask");
        let line = self
            .running
            .iter()
            .flat_map(|contents| contents.lines())
            .find_map(|line| line.strip_prefix("answer "));
        (!self.is_frozen).then(|| line.map(str::to_owned).ok_or_else(|| "connection refused".to_owned()))
    }
}
