//! Performs the steps of a group's update through the agent's actions, and gives it their results. It decides nothing.

use super::rendering::{Render, Rendering};
use super::{Activity, Group};
use crate::cx::Cx;
use crate::cx::child::{Command, log_unredacted};
use crate::cx::ids::FileOwner;
use crate::features::files::manifest::Manifest;
use crate::features::files::operations::{command_result, start_operation};
use crate::features::files::question::Question;
use crate::features::files::report::Wait;
use crate::features::files::update::{Decision, Event, Evidence, Part, Purpose, Step, Target, Task, Update};
use crate::features::files::verdicts::Origin;
use crate::io::render::{RenderId, RenderOutput};
use crate::limits::OBSERVE_PAUSE;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::io::processes::{Gap, Observation};
use villein_model::io::{ChildId, ChildStatus, FileId};

/// Time in which the driver must answer with one. That takes milliseconds.
const OBSERVE_ANSWER: Duration = Duration::from_secs(5);

/// An input that one of the running updates may be waiting for. That update takes its contents.
#[derive(Debug)]
pub(crate) enum Arrival<'a> {
    Tick,
    File(FileId, Result<Option<Vec<u8>>, String>),
    Rendered(RenderId, RenderOutput),
    Child(ChildId, &'a ChildStatus, &'a [u8]),
    Observed(u64, Observation),
}

#[derive(Debug)]
pub(super) struct Running {
    update: Update,
    awaited: Awaited,
    pub(super) record: Record,
}

/// What the group notes about an update until it ends.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) purpose: Purpose,
    pub(super) paths: Vec<PathBuf>,
    /// What it waits for, and since when.
    pub(super) wait: (Wait, Instant),
    /// The files that it has not rendered. Its success says nothing about them, although it may make up for their reload.
    pub(super) spared: BTreeSet<PathBuf>,
    /// What it has rendered the others from.
    pub(super) origins: BTreeMap<PathBuf, Origin>,
    /// Whether one of its files has values of the store.
    pub(super) has_values: bool,
    /// Whether another generation has begun since. Its outcome is then not that of the present entries.
    pub(super) is_superseded: bool,
    pub(super) evidence_before: Option<Evidence>,
}

#[derive(Debug)]
enum Awaited {
    File(FileId),
    Render(Render),
    Command(Command, Watch),
    Observation { id: u64, until: Instant },
    Answer(Question),
    Time(Instant),
}

/// The observations while a command runs.
#[derive(Debug)]
enum Watch {
    Off,
    Due(Instant),
    Awaited(u64),
}

impl Running {
    pub(super) fn deadline(&self) -> Option<Instant> {
        match &self.awaited {
            Awaited::File(_) | Awaited::Render(_) => None,
            Awaited::Command(command, Watch::Due(due)) => earliest([command.deadline(), Some(*due)]),
            Awaited::Command(command, _) => command.deadline(),
            Awaited::Answer(question) => question.deadline(),
            Awaited::Observation { until, .. } | Awaited::Time(until) => Some(*until),
        }
    }

    /// The result of its step, if this is it. The group handles the step of rendering.
    fn event_of(&mut self, arrival: &mut Arrival<'_>, cx: &mut Cx<'_>) -> Option<Event> {
        let (now, has_values) = (cx.clock.now, self.record.has_values);
        match (&mut self.awaited, arrival) {
            (Awaited::File(awaited), Arrival::File(id, result)) if awaited == id => {
                Some(Event::File(std::mem::replace(result, Ok(None))))
            }
            (Awaited::Command(command, _), &mut Arrival::Child(id, status, output)) if command.id == id => {
                let result = command_result(command, status, output, has_values);
                if result.is_err() && !has_values {
                    log_unredacted("a file's check or reload command", status, output, cx);
                }
                Some(Event::Ran(result))
            }
            (Awaited::Command(command, watch), Arrival::Tick) => {
                if matches!(watch, Watch::Due(due) if *due <= now) {
                    *watch = Watch::Awaited(observe(&self.record.paths, cx));
                }
                command.on_tick(cx).map(Event::Ran)
            }
            (Awaited::Command(_, watch), Arrival::Observed(id, observation)) => {
                if matches!(watch, Watch::Awaited(awaited) if awaited == id) {
                    self.update.observe(now, observation);
                    *watch = Watch::Due(now + OBSERVE_PAUSE);
                }
                None
            }
            (Awaited::Observation { id: awaited, .. }, Arrival::Observed(id, observation))
                if awaited == id =>
            {
                Some(Event::Observed(std::mem::take(observation)))
            }
            (Awaited::Observation { until, .. }, Arrival::Tick) if *until <= now => {
                Some(Event::Observed(Observation { gap: Some(Gap::Unanswered), ..Observation::default() }))
            }
            (Awaited::Answer(question), &mut Arrival::Child(id, status, output)) => {
                question.on_child((id, status), output, has_values).map(Event::Answered)
            }
            (Awaited::Answer(question), Arrival::Tick) => question.on_tick(cx).map(Event::Answered),
            (Awaited::Time(until), Arrival::Tick) if *until <= now => Some(Event::Elapsed),
            _ => None,
        }
    }
}

impl Group {
    pub(super) fn start(
        &mut self,
        task: Task,
        targets: Vec<Target>,
        manifest: &mut Manifest,
        cx: &mut Cx<'_>,
    ) {
        // The files of a directory come and go, and a program must be recognised by the same paths each time.
        let entries = targets.iter().filter(|target| target.part != Part::Mirrored);
        let record = Record {
            purpose: task.purpose,
            paths: entries.map(|target| target.plan.path.clone()).collect(),
            wait: (Wait::Disk, cx.clock.now),
            spared: BTreeSet::new(),
            origins: BTreeMap::new(),
            has_values: !self.withdrawn.is_empty(),
            is_superseded: false,
            evidence_before: self.program.evidence().map(|(_, evidence)| evidence.clone()),
        };
        self.drive(Decision::Continue(Update::new(task, targets)), record, manifest, cx);
    }

    /// Goes on with the running update, if it waits for this.
    pub(in crate::features::files) fn on_arrival(
        &mut self,
        arrival: &mut Arrival<'_>,
        manifest: &mut Manifest,
        cx: &mut Cx<'_>,
    ) {
        let Activity::Updating(mut running) = std::mem::replace(&mut self.activity, Activity::Idle) else {
            unreachable!("only busy groups get arrivals")
        };

        let event = if let Awaited::Render(render) = &mut running.awaited {
            let rendered =
                self.resume_render(render, arrival, &running.update, &mut running.record, manifest, cx);
            rendered.map(Event::Rendered)
        } else {
            running.event_of(arrival, cx)
        };

        match event {
            Some(event) => {
                let decision = running.update.handle(cx.clock.now, event, &mut self.program);
                self.drive(decision, running.record, manifest, cx);
            }
            None => self.activity = Activity::Updating(running),
        }
    }

    /// Performs steps until one has to be waited for, or the update ends.
    fn drive(
        &mut self,
        mut decision: Decision,
        mut record: Record,
        manifest: &mut Manifest,
        cx: &mut Cx<'_>,
    ) {
        let now = cx.clock.now;
        loop {
            let update = match decision {
                Decision::Continue(update) => update,
                Decision::End(outcome) => return self.end(outcome, &record, manifest, cx),
            };

            let (wait, awaited) = match update.step() {
                Step::Render { .. } => match self.begin_render(&update, &mut record, manifest, cx) {
                    Rendering::Waiting(render) => (Wait::Disk, Awaited::Render(render)),
                    Rendering::Done(rendered) => {
                        decision = update.handle(now, Event::Rendered(rendered), &mut self.program);
                        continue;
                    }
                },
                Step::File { path, op, like } => {
                    (Wait::Disk, Awaited::File(start_operation(FileOwner::Files, path, op, like, cx)))
                }
                Step::Check(line) => {
                    (Wait::Command, Awaited::Command(Command::start_for_file(&line, cx), Watch::Off))
                }
                Step::Reload(line) => {
                    self.store_written(&update, manifest, cx);
                    let watch =
                        if update.is_watching() { Watch::Due(now + OBSERVE_PAUSE) } else { Watch::Off };
                    (Wait::Command, Awaited::Command(Command::start_for_file(line, cx), watch))
                }
                Step::Observe => (
                    Wait::Program,
                    Awaited::Observation { id: observe(&record.paths, cx), until: now + OBSERVE_ANSWER },
                ),
                Step::Ask(source) => (Wait::Program, Awaited::Answer(Question::ask(source, cx))),
                Step::Pause(time) => (Wait::Program, Awaited::Time(now + time)),
            };

            // The wait for a program consists of many short steps.
            if (wait, record.wait.0) != (Wait::Program, Wait::Program) {
                record.wait = (wait, now);
            }
            self.activity = Activity::Updating(Running { update, awaited, record }.into());
            return;
        }
    }

    /// Stores what the update has written while its backups still exist, so that the next agent takes none of it for an edit.
    fn store_written(&mut self, update: &Update, manifest: &mut Manifest, cx: &mut Cx<'_>) {
        for (path, contents) in update.written() {
            if let Some(file) = self.file_mut(path) {
                manifest.verdicts.set_written(path, file.mark(contents));
            }
        }
        manifest.verdicts.save(cx);
    }
}

fn observe(paths: &[PathBuf], cx: &mut Cx<'_>) -> u64 {
    let FileId(id) = cx.ids.new_file(FileOwner::Files);
    cx.out.observe(id, paths.iter().map(|path| path.as_os_str().as_encoded_bytes().to_vec()).collect());
    id
}
