//! A group of generated files with the same `reload` command. They are written together, and the service is reloaded once.
//!
//! Invariant: a group has at most one round in progress, even across a configuration reload.

mod confirmation;
mod watch;

use self::confirmation::{Evidence, Occasion};
use super::file::{GeneratedFile, Rendering};
use super::inquiry::{Finding, Inquiry, Reply, Target};
use super::manifest::Manifest;
use super::report::{HoldReason, Wait};
use super::round::{Answer, Change, End, Round, Step};
use super::schedule::{Schedule, Urgency};
use crate::config::entry::file::{FileRule, Plan};
use crate::cx::Cx;
use crate::cx::child::output::explained;
use crate::cx::child::timeout::redacted;
use crate::cx::child::{Command, log_unredacted};
use crate::cx::ids::FileOwner;
use crate::io::render::{RenderId, RenderOutput};
use crate::io::{ChildId, ChildStatus, FileContents, FileId, FileOp, Overwrite};
use crate::limits::{FILE_LOOK, LOADED_AGAIN};
use crate::model::contact::StaleReason;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Files with the same `reload`, or one without.
#[derive(Debug)]
pub(super) struct Group {
    reader: Reader,
    pub(super) files: Vec<GeneratedFile>,
    schedule: Schedule,
    running: Option<OpenRound>,
    /// Whether the next round waits for more than its time.
    is_held: bool,
    /// Whether the round that a reload waits for has yet to begin.
    owes_round: bool,
    /// Time at which the files are looked at, although no member has changed.
    look: Instant,
    /// The pause before that look while a program does not run its file.
    short_look: Duration,
    /// When its last reload has ended.
    reloaded_at: Option<Instant>,
    is_host_stopping: bool,
}

/// Reader of the files of a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reader {
    /// The service that this command has read them.
    Service(Text),
    /// Whoever opens the file at this path.
    Anybody(PathBuf),
}

impl Reader {
    pub(super) fn of(rule: &FileRule) -> Reader {
        match &rule.reload {
            Some(reload) => Reader::Service(reload.clone()),
            None => Reader::Anybody(rule.plan.path.clone()),
        }
    }
}

/// A round that is under way, and what it waits for.
#[derive(Debug)]
struct OpenRound {
    round: Round,
    awaited: Awaited,
    awaited_since: Instant,
    purpose: Purpose,
    /// Files that it leaves as they are. Its success says nothing about them, although it may make up for their reload.
    spared: BTreeSet<PathBuf>,
    /// Whether one of its files has values of the store.
    has_values: bool,
    /// Whether a reload waits for it.
    is_owed: bool,
    /// Whether that reload wants a further round, unless a program refuses this one.
    precedes_refresh: bool,
    /// Whether the configuration was read again after it began. Its outcome is then not that of the present entries.
    is_superseded: bool,
    evidence: Evidence,
}

/// Reason for a round, which decides the files that are made anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// Files whose inputs or settings have changed.
    Follow,
    /// Files that have failed or are gone.
    Retry,
    /// Files that are gone.
    Look,
}

impl Purpose {
    /// Whether this file stays as it is. Only a change overwrites what somebody has edited.
    fn spares(self, file: &GeneratedFile, now: Option<&[u8]>, cx: &Cx<'_>) -> bool {
        let may_stay = match self {
            Purpose::Follow => file.is_unaffected(now, cx),
            Purpose::Retry => file.is_current(),
            Purpose::Look => true,
        };
        may_stay && !file.needs_care(now)
    }
}

#[derive(Debug)]
enum Awaited {
    Template(FileId),
    Render(RenderId),
    File(FileId),
    Command(Command),
    Program(Inquiry, Occasion),
    /// The reload of a program that runs another revision, after the files' own steps.
    Repair {
        command: Command,
        targets: Vec<Target>,
        ends: Vec<End>,
    },
}

impl Awaited {
    /// Fills the place while the round's next step is chosen.
    const NOTHING: Awaited = Awaited::File(FileId(0));
}

impl Group {
    /// A group without files, whose first round is due now.
    pub(super) fn new(reader: Reader, now: Instant) -> Group {
        let schedule = Schedule::new(now);
        Group {
            reader,
            files: Vec::new(),
            schedule,
            running: None,
            is_held: false,
            owes_round: false,
            look: now + FILE_LOOK,
            short_look: LOADED_AGAIN,
            reloaded_at: None,
            is_host_stopping: false,
        }
    }

    pub(super) fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Takes up the files of the configuration, for which a round is due now.
    pub(super) fn restart(&mut self, files: Vec<GeneratedFile>, now: Instant) {
        let settle = files.iter().map(|file| file.rule.settle).max();
        self.schedule.restart(settle.unwrap_or_default(), now);
        self.files = files;
        self.is_held = false;
        self.owes_round = true;
        if let Some(running) = &mut self.running {
            running.is_superseded = true;
        }
        self.shorten_wait();
    }

    pub(super) fn on_host_stopping(&mut self) {
        self.is_host_stopping = true;
        self.shorten_wait();
    }

    /// Takes back the doubling of the running wait, because somebody waits for the next round.
    fn shorten_wait(&mut self) {
        if let Some(OpenRound { awaited: Awaited::Program(inquiry, _), .. }) = &mut self.running {
            inquiry.limit(self.files.iter().map(|file| file.program.first_wait()).max().unwrap_or_default());
        }
    }

    /// Has a round begin at once, and be waited for like the first one after a reload.
    ///
    /// A program that has just refused its files is spared that round. Each attempt takes seconds, in which HAProxy may pause its listeners.
    pub(super) fn refresh(&mut self, now: Instant) {
        if !self.owes_round && self.files.iter().any(|file| file.rule.loaded.is_some()) {
            if let Some(running) = self.running.as_mut().filter(|running| running.is_owed) {
                running.precedes_refresh = true;
                return;
            }
            if self.files.iter().any(|file| file.report.is_refused()) {
                return;
            }
        }
        self.change(Urgency::Awaited, now);
        self.owes_round = true;
    }

    /// Whether the round that a reload waits for has ended, or is held, and has given each file a state.
    pub(super) fn has_caught_up(&self) -> bool {
        let is_under_way = self.running.as_ref().is_some_and(|running| running.is_owed);
        (self.is_held || !self.owes_round && !is_under_way)
            && self.files.iter().all(|file| file.report.state.is_some())
    }

    /// Whether a round is under way.
    pub(super) fn is_busy(&self) -> bool {
        self.running.is_some()
    }

    /// What the running round waits for, and since when.
    pub(super) fn wait(&self) -> Option<(Wait, Instant)> {
        let OpenRound { awaited, awaited_since, .. } = self.running.as_ref()?;
        let wait = match awaited {
            Awaited::Template(_) | Awaited::Render(_) | Awaited::File(_) => Wait::Disk,
            Awaited::Command(_) | Awaited::Repair { .. } => Wait::Command,
            Awaited::Program(..) => Wait::Program,
        };
        Some((wait, *awaited_since))
    }

    /// The files of the running round that a reload has taken from this group.
    pub(super) fn lost_files(&self) -> impl Iterator<Item = &PathBuf> {
        let own: BTreeSet<&PathBuf> = self.files.iter().map(|file| &file.rule.plan.path).collect();
        self.running.iter().flat_map(|running| running.round.paths()).filter(move |path| !own.contains(path))
    }

    /// Schedules a round for the files that changes of the cluster have affected, if there are any.
    pub(super) fn follow(&mut self, urgency: Urgency, cx: &Cx<'_>) {
        let mut has_news = false;
        for file in &mut self.files {
            has_news |= file.take_news(cx);
        }
        if has_news {
            self.schedule.change(urgency, cx.clock.now);
            self.is_held = false;
        }
    }

    /// Schedules a round for all files.
    pub(super) fn change(&mut self, urgency: Urgency, now: Instant) {
        self.files.iter_mut().for_each(GeneratedFile::outdate);
        self.schedule.change(urgency, now);
        self.is_held = false;
    }

    /// Lets a round that was held be tried again.
    pub(super) fn release(&mut self) {
        self.is_held = false;
    }

    /// Ends a command that takes too long, and repeats a question.
    pub(super) fn on_tick(&mut self, manifest: &mut Manifest, cx: &mut Cx<'_>) {
        match self.running.as_mut().map(|running| &mut running.awaited) {
            Some(Awaited::Command(command) | Awaited::Repair { command, .. }) => {
                if let Some(result) = command.on_tick(cx) {
                    self.on_ran(result, manifest, cx);
                }
            }
            Some(Awaited::Program(inquiry, _)) => {
                if let Some(findings) = inquiry.on_tick(cx) {
                    self.on_findings(findings, manifest, cx);
                }
            }
            _ => {}
        }
    }

    /// Begins the round that is due. `stale` says why the member list cannot be trusted, if so.
    pub(super) fn begin_due(&mut self, stale: Option<StaleReason>, manifest: &mut Manifest, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        let is_due = self.schedule.due().is_some_and(|due| due <= now);
        let is_look = self.next_look().is_some_and(|look| look <= now);
        match stale {
            Some(reason) if is_due && !self.files.iter().any(|file| file.follows_own_host(cx)) => {
                self.is_held = true;
                self.files.iter_mut().for_each(|file| file.hold(HoldReason::Stale(reason), cx));
            }
            _ if is_due && self.schedule.has_changes() => self.begin(Purpose::Follow, manifest, cx),
            _ if is_due => self.begin(Purpose::Retry, manifest, cx),
            Some(_) if is_look => self.look = now + FILE_LOOK,
            None if is_look => self.begin(Purpose::Look, manifest, cx),
            _ => {}
        }
    }

    /// Time at which the next round, or the next step to end a command is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.running.as_ref().map(|running| &running.awaited) {
            Some(Awaited::Command(command) | Awaited::Repair { command, .. }) => command.deadline(),
            Some(Awaited::Program(inquiry, _)) => inquiry.deadline(),
            // A held group needs no timer: an input reports that the member list is no longer stale.
            None if !self.is_held => self.schedule.due().into_iter().chain(self.next_look()).min(),
            _ => None,
        }
    }

    /// The pause after one file's failure may last minutes, and must not keep another file from coming back.
    fn next_look(&self) -> Option<Instant> {
        (!self.schedule.has_changes()).then_some(self.look)
    }

    fn begin(&mut self, purpose: Purpose, manifest: &mut Manifest, cx: &mut Cx<'_>) {
        self.is_held = false;
        self.look = cx.clock.now + FILE_LOOK;
        if purpose != Purpose::Look {
            self.schedule.begin(cx.clock.now);
        }
        let plan = |file: &GeneratedFile| {
            let is_strange = !file.keeps_the_rest() && !manifest.has(&file.rule.plan.path);
            Plan { is_strange, ..file.rule.plan.clone() }
        };
        let reload = match &self.reader {
            Reader::Service(reload) => Some(reload.clone()),
            Reader::Anybody(_) => None,
        };
        let round = Round::new(self.files.iter().map(plan), reload);
        let mut running = OpenRound {
            round,
            awaited: Awaited::NOTHING,
            awaited_since: cx.clock.now,
            purpose,
            spared: BTreeSet::new(),
            has_values: false,
            is_owed: std::mem::take(&mut self.owes_round),
            precedes_refresh: false,
            is_superseded: false,
            evidence: Evidence::default(),
        };

        match self.ask_before_writing(purpose, &manifest.verdicts, cx) {
            Some(inquiry) => {
                running.awaited = Awaited::Program(inquiry, Occasion::BeforeWriting);
                self.wait_for(running, cx);
            }
            None => self.pursue(running, manifest, cx),
        }
    }

    /// Handles the end of an operation on a file, if this group waits for it.
    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<Vec<u8>>, String>,
        manifest: &mut Manifest,
        cx: &mut Cx<'_>,
    ) {
        match &self.running {
            Some(OpenRound { awaited: Awaited::File(awaited), .. }) if *awaited == id => {
                self.resume(Answer::Done(result.clone()), manifest, cx);
            }
            Some(OpenRound { round, awaited: Awaited::Template(awaited), .. }) if *awaited == id => {
                let Step::Make(path, now) = round.wish() else { return };
                let made = match self.files.iter_mut().find(|file| file.rule.plan.path == path) {
                    // A reload has given it a template while this one was read.
                    Some(file) if file.unread_template().is_none() => file.make(now, cx),
                    Some(file) => match file.take_template(result.clone()) {
                        Ok(()) => file.make(now, cx),
                        Err(why) => Rendering::Done(Err(why)),
                    },
                    None => Rendering::Done(Err(FORGOTTEN.to_owned())),
                };
                let Some(running) = self.running.take() else { return };
                self.on_rendering(running, made, manifest, cx);
            }
            _ => {}
        }
    }

    /// Takes the output of a render, if this group waits for it.
    pub(super) fn on_rendered(
        &mut self,
        id: RenderId,
        output: &mut Option<RenderOutput>,
        manifest: &mut Manifest,
        cx: &mut Cx<'_>,
    ) {
        let is_awaited =
            |running: &mut OpenRound| matches!(running.awaited, Awaited::Render(own) if own == id);
        let Some(running) = self.running.take_if(is_awaited) else { return };
        let Step::Make(path, now) = running.round.wish() else { unreachable!("only that step renders") };
        let Some(file) = self.file_mut(path).filter(|file| file.awaits(id)) else {
            // A reload has replaced or removed the file.
            return self.pursue(running, manifest, cx);
        };

        let made = file.on_made(output.take().unwrap_or_default(), now, cx);
        if let Some(urgency) = file.take_late_news() {
            self.schedule.change(urgency, cx.clock.now);
        }
        self.advance(running, Answer::Made(made), manifest, cx);
    }

    fn on_rendering(
        &mut self,
        running: OpenRound,
        rendering: Rendering<Result<Vec<u8>, String>>,
        manifest: &mut Manifest,
        cx: &mut Cx<'_>,
    ) {
        match rendering {
            Rendering::Done(made) => self.advance(running, Answer::Made(made), manifest, cx),
            Rendering::Pending(id) => {
                self.wait_for(OpenRound { awaited: Awaited::Render(id), ..running }, cx)
            }
        }
    }

    /// Handles the end of a child, which may be a command of this group.
    pub(super) fn on_child(
        &mut self,
        (id, status): (ChildId, &ChildStatus),
        output: &[u8],
        manifest: &mut Manifest,
        cx: &mut Cx<'_>,
    ) {
        let Some(OpenRound { awaited, has_values, .. }) = &mut self.running else { return };
        match awaited {
            Awaited::Command(command) | Awaited::Repair { command, .. } if command.id == id => {
                let result = command_result(command, status, output, *has_values);
                if result.is_err() && !*has_values {
                    log_unredacted("a file's check or reload command", status, output, cx);
                }
                self.on_ran(result, manifest, cx);
            }
            Awaited::Program(inquiry, _) => {
                if let Some(findings) = inquiry.on_child(id, status, output, cx) {
                    self.on_findings(findings, manifest, cx);
                }
            }
            _ => {}
        }
    }

    /// Handles the end of the awaited command.
    fn on_ran(&mut self, result: Result<(), String>, manifest: &mut Manifest, cx: &mut Cx<'_>) {
        let Some(mut running) = self.running.take() else { return };
        match std::mem::replace(&mut running.awaited, Awaited::NOTHING) {
            Awaited::Repair { targets, ends, .. } => self.on_repaired(running, (targets, ends), result, cx),
            _ if running.round.is_reloading() => self.on_reloaded(running, result, manifest, cx),
            _ => self.advance(running, Answer::Ran(result), manifest, cx),
        }
    }

    /// Handles the end of the awaited inquiry.
    fn on_findings(&mut self, findings: Vec<Finding>, manifest: &mut Manifest, cx: &mut Cx<'_>) {
        let Some(mut running) = self.running.take() else { return };
        let Awaited::Program(_, occasion) = std::mem::replace(&mut running.awaited, Awaited::NOTHING) else {
            unreachable!("findings come from the awaited inquiry")
        };
        match occasion {
            Occasion::BeforeWriting => {
                running.evidence.note_absent(findings);
                self.pursue(running, manifest, cx);
            }
            Occasion::BeforeReload => {
                running.evidence.note_absent(findings);
                running.awaited = Awaited::Command(self.start_reload(cx));
                self.wait_for(running, cx);
            }
            Occasion::AfterReload(result) => self.end_reload(running, result, findings, manifest, cx),
            Occasion::AfterEarlyReload => self.on_early_reload(running, findings, manifest, cx),
            Occasion::Watch(ends) => self.on_watched(running, ends, findings, manifest, cx),
            Occasion::AfterRepair(ends) => {
                self.reloaded_at = Some(cx.clock.now);
                for found in findings {
                    self.take_reply(found, cx);
                }
                self.end(ends, &running, manifest, cx);
            }
        }
    }

    fn start_reload(&self, cx: &mut Cx<'_>) -> Command {
        let Reader::Service(line) = &self.reader else { unreachable!("only a service is reloaded") };
        Command::start_for_file(line, cx)
    }

    fn wait_for(&mut self, running: OpenRound, cx: &Cx<'_>) {
        self.running = Some(OpenRound { awaited_since: cx.clock.now, ..running });
    }

    fn file(&self, path: &Path) -> Option<&GeneratedFile> {
        self.files.iter().find(|file| file.rule.plan.path == path)
    }

    fn file_mut(&mut self, path: &Path) -> Option<&mut GeneratedFile> {
        self.files.iter_mut().find(|file| file.rule.plan.path == path)
    }

    fn resume(&mut self, answer: Answer, manifest: &mut Manifest, cx: &mut Cx<'_>) {
        if let Some(running) = self.running.take() {
            self.advance(running, answer, manifest, cx);
        }
    }

    /// Gives the round an answer, and does what it wants next.
    fn advance(
        &mut self,
        mut running: OpenRound,
        mut answer: Answer,
        manifest: &mut Manifest,
        cx: &mut Cx<'_>,
    ) {
        if let Step::Make(path, _) = running.round.wish()
            && let Some(file) = self.file(path).filter(|file| file.lookups.is_some())
        {
            running.round.set_mode(file.rule.private_mode());
            running.has_values = true;
        }
        if let Answer::Made(Ok(new)) = &answer
            && let Some(why) = self.refuse_rejected(&mut running, new, &manifest.verdicts)
        {
            answer = Answer::Made(Err(why));
        }

        match running.round.answer(answer) {
            Some(ends) => {
                self.conclude(&mut running, &ends, manifest, cx);
                self.watch(running, ends, manifest, cx);
            }
            None => self.pursue(running, manifest, cx),
        }
    }

    /// Does what a round wants.
    fn pursue(&mut self, mut running: OpenRound, manifest: &mut Manifest, cx: &mut Cx<'_>) {
        running.awaited_since = cx.clock.now;
        running.awaited = match running.round.wish() {
            Step::Make(path, now) => {
                let mut file = self.files.iter_mut().find(|file| file.rule.plan.path == path);
                if let Some(file) = &mut file {
                    file.on_read(running.round.loaded(), now);
                }
                let made = match file {
                    None => Rendering::Done(Err(FORGOTTEN.to_owned())),
                    Some(file) if running.purpose.spares(file, now, cx) => {
                        running.spared.insert(path.to_owned());
                        Rendering::Done(Ok(now.unwrap_or_default().to_vec()))
                    }
                    Some(file) => match file.unread_template() {
                        Some(template) => {
                            let id = cx.ids.new_file(FileOwner::Files);
                            cx.out.file(id, template.to_owned(), FileOp::ReadTemplate { target: path });
                            running.awaited = Awaited::Template(id);
                            self.running = Some(running);
                            return;
                        }
                        None => file.make(now, cx),
                    },
                };
                return self.on_rendering(running, made, manifest, cx);
            }
            Step::Run(_) if running.round.is_reloading() => self.begin_reload(&mut running, cx),
            Step::Run(line) => Awaited::Command(Command::start_for_file(&line, cx)),
            Step::File(path, op) => {
                let shared = running.round.shared_file();
                let file = self.files.iter().find(|file| Some(&*file.rule.plan.path) == shared);
                Awaited::File(start_operation(FileOwner::Files, path, op, file.map(|file| &file.rule), cx))
            }
        };
        self.running = Some(running);
    }

    /// Handles the end of a round. What has failed is tried again after a pause.
    fn end(&mut self, ends: Vec<End>, round: &OpenRound, manifest: &mut Manifest, cx: &mut Cx<'_>) {
        let is_look = round.purpose == Purpose::Look;
        let file_of = |files: &[GeneratedFile], end: &End| {
            files.iter().position(|file| file.rule.plan.path == end.path)
        };
        let has_failed =
            |end: &End| file_of(&self.files, end).is_some_and(|at| self.files[at].has_failed(end));
        let pause = if ends.iter().any(has_failed) {
            self.schedule.retry(cx.clock.now)
        } else {
            if !is_look {
                self.schedule.succeed();
            }
            Duration::ZERO
        };

        let is_host_stopping = self.is_host_stopping;
        for end in ends {
            if end.change.is_ok() {
                manifest.add(&end.path, cx);
            }
            let Some(file) = self.file_mut(&end.path) else { continue };
            file.program.is_requested &= !round.is_owed;
            if let Some(template) = file.program.running_template().filter(|_| round.evidence.fault.is_none())
            {
                manifest.verdicts.clear_rejection(&end.path, template);
            }

            let fault = round.evidence.fault_of(&end.path);
            if end.change.is_ok() && round.spared.contains(&end.path) {
                // The program has loaded a file that was kept, so only a render is missing to end its failure.
                if end.change == Ok(Change::Written) {
                    self.schedule.retry_now(cx.clock.now);
                }
            } else if fault.is_some() && is_host_stopping {
                file.end_in_shutdown(cx);
            } else if !(is_look && end.change == Ok(Change::None)) {
                file.report.reload_fault = fault;
                file.end(end, pause, cx);
                manifest.on_round_ended(file);
            }
        }
        if round.is_superseded {
            self.files.iter_mut().for_each(|file| file.report.state = None);
        }
        manifest.verdicts.save(cx);
        self.plan_look(is_look, cx.clock.now);
        if round.precedes_refresh {
            self.refresh(cx.clock.now);
        }
    }

    /// Brings the next look forward while a program does not run its file. It may be starting, and a drain may wait for it.
    fn plan_look(&mut self, was_look: bool, now: Instant) {
        let is_in_doubt =
            |file: &GeneratedFile| file.program.last_reply().is_some_and(|reply| *reply != Reply::Current);
        if !self.files.iter().any(is_in_doubt) {
            self.short_look = LOADED_AGAIN;
            return;
        }

        if !was_look {
            self.short_look = LOADED_AGAIN;
        }
        self.look = now + self.short_look;
        self.short_look = (self.short_look * 2).min(FILE_LOOK);
    }
}

/// Judges the end of a file's `check` or `reload`.
pub(super) fn command_result(
    command: &Command,
    status: &ChildStatus,
    output: &[u8],
    has_values: bool,
) -> Result<(), String> {
    command.outcome(status).map_err(|ending| {
        if has_values {
            format!("{ending}; its output is hidden, because it may quote a value: see 'villein doctor'")
        } else {
            explained(ending, &redacted(status, output))
        }
    })
}

/// Has the driver work on a file. `rule` is `None` for a backup, which only the agent reads.
pub(crate) fn start_operation(
    owner: FileOwner,
    path: PathBuf,
    op: FileOp<'_>,
    rule: Option<&FileRule>,
    cx: &mut Cx<'_>,
) -> FileId {
    let id = cx.ids.new_file(owner);
    let ownership = rule.and_then(|rule| rule.ownership.clone());
    match (op, ownership) {
        (FileOp::Replace { old: Some(old), new, .. }, ownership)
            if rule.is_some_and(FileRule::is_in_place) =>
        {
            let change = Overwrite {
                old: FileContents(old.0.to_vec()),
                new: FileContents(new.0.to_vec()),
                is_owned: ownership.is_some_and(|ownership| ownership.has_owner()),
            };
            cx.out.overwrite_file(id, path, change);
        }
        (_, Some(ownership)) => cx.out.file_as(id, path, op, ownership),
        (_, None) => cx.out.file(id, path, op),
    }
    id
}

/// Why a file is not written that was taken out of the configuration during its round.
const FORGOTTEN: &str = "it is no longer in the configuration";
