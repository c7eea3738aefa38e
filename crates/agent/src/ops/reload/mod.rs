//! Answers `reload`: shows the effect of the configuration on disk, and applies it unless that would do harm.
//!
//! The driver reads the files ([`Preflight`]), `preview` judges them against the live cluster, and the agent applies them as after
//! SIGHUP. `verification` waits for the result, checks it, and has `rollback` take a bad one back. There is one reload at a time.
//! `signal` gives the `files` and `duties` of SIGHUP the same preview.
//!
//! Invariants: the agent reads only the paths that it was started with, and a client supplies no path and no setting. The files
//! that take effect are the ones that were previewed. Nothing takes effect for a dry run, or for a client that has gone.

mod completion;
mod duties;
mod files;
mod findings;
mod judgement;
mod needed_keys;
mod preview;
mod probes;
mod progress;
mod renames;
pub(crate) mod review;
mod rollback;
mod services;
mod settings;
mod signal;
mod trials;
mod verification;

use self::findings::{Findings, HarmKind};
use self::preview::Preview;
use self::progress::Reporter;
use self::signal::Signals;
use self::verification::{Change, Verification};
use crate::cx::Cx;
use crate::cx::child::is_running_file_command;
use crate::cx::effect::Effect;
use crate::cx::part::{Input, Part};
use crate::cx::request::{RequestId, Response};
use crate::limits::{FILE_COMMAND, PREVIEW_WAIT};
use crate::view::View;
use std::path::Path;
use villein_config::lists::Verdict;
use villein_config::merge::merge;
use villein_config::reload::{Plan, Reloader};
use villein_core::time::{Instant, earliest};
use villein_model::io::preflight::{Preflight, PreflightRequest};
use villein_model::io::{ConfigFile, Conn, FileContents};
use villein_rpc::Reply;
use villein_rpc::reload::{NEEDS_STAGING, PRIVATE_COPIES, Reload};
use villein_rpc::response::refusal;

pub(crate) use self::preview::Answer;

#[derive(Debug, Default)]
pub(crate) struct Reloads {
    current: Option<Box<Request>>,
    signals: Signals,
    queued: Option<Queued>,
}

/// A command that has come during the preview of a signal. The sender of a signal cannot tell when that ends, so the command waits.
#[derive(Debug)]
struct Queued {
    client: RequestId,
    flags: Reload,
    reporter: Reporter,
    /// When it is refused, because a disk that hangs can keep a signal from its verdict for good.
    until: Instant,
}

#[derive(Debug)]
struct Request {
    /// `None` once it has gone, or has been answered.
    client: Option<RequestId>,
    flags: Reload,
    /// Whether a signal has reloaded the agent meanwhile. The preview then compares with the wrong settings.
    is_overtaken: bool,
    findings: Findings,
    reporter: Reporter,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Reading {
        until: Instant,
    },
    Previewing(Box<Preview>),
    /// The checks run once more before the change.
    Preparing(Box<Change>),
    Applying(Box<Verification>),
}

impl Reloads {
    pub(crate) fn begin(
        &mut self,
        client: RequestId,
        flags: Reload,
        reloader: &Reloader,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) {
        let is_next = self.current.is_none() && self.queued.is_none();
        if is_next && self.signals.is_busy() && !is_running_file_command(&flags.caller, cx) {
            let reporter = Reporter::new(&flags, cx.clock.now);
            let until = cx.clock.now + PREVIEW_WAIT + FILE_COMMAND;
            self.queued = Some(Queued { client, flags, reporter, until });
        } else {
            self.start(client, flags, reloader, view, cx);
        }
    }

    /// Starts the command that has waited for a signal.
    pub(crate) fn resume(&mut self, reloader: &Reloader, view: View<'_>, cx: &mut Cx<'_>) {
        if let Some(Queued { client, flags, .. }) = self.queued.take() {
            self.start(client, flags, reloader, view, cx);
        }
    }

    fn start(
        &mut self,
        client: RequestId,
        flags: Reload,
        reloader: &Reloader,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) {
        if let Err(why) = self.admit(&flags, reloader, view, cx) {
            return cx.respond(client, Response::Done(Err(why.to_owned())));
        }

        cx.out.preflight(PreflightRequest { is_staged: flags.is_staged, ..reloader.preflight(cx.settings) });
        self.current = Some(Box::new(Request {
            client: Some(client),
            reporter: Reporter::new(&flags, cx.clock.now),
            flags,
            is_overtaken: false,
            findings: Findings::default(),
            stage: Stage::Reading { until: cx.clock.now + PREVIEW_WAIT },
        }));
    }

    /// Takes the valid files that SIGHUP has read. Returns whether they replace those of a signal that is still unanswered.
    pub(crate) fn on_signal(
        &mut self,
        files: &[ConfigFile],
        plan: Plan,
        reloader: &Reloader,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) -> bool {
        if let Some(request) = &mut self.current {
            request.is_overtaken = true;
        }
        let replaces_another = self.signals.begin(files, plan, reloader, cx);
        self.signals.advance(self.current.is_some(), view, cx);
        replaces_another
    }

    fn admit(
        &self,
        flags: &Reload,
        reloader: &Reloader,
        view: View<'_>,
        cx: &Cx<'_>,
    ) -> Result<(), &'static str> {
        let has_private_copies = reloader.paths().iter().any(|path| path == Path::new(PRIVATE_COPIES));
        if !reloader.sources().is_binary {
            Err("this agent is part of another program, which decides when it reloads")
        } else if !flags.is_dry_run && is_running_file_command(&flags.caller, cx) {
            Err(
                "a command of a generated file cannot run 'villein reload', which would wait for that very command; use 'systemctl reload villein' there",
            )
        } else if !view.features.files.report().is_running() {
            Err("the agent is starting or stopping; try again when it runs")
        } else if self.current.is_some() || self.queued.is_some() || self.signals.is_busy() {
            Err("another reload or dry run is in progress; try again when it has ended")
        } else if has_private_copies && !flags.is_staged {
            Err(NEEDS_STAGING)
        } else if flags.is_staged && !has_private_copies {
            Err("this agent reads no private copies of its configuration")
        } else {
            Ok(())
        }
    }

    /// Takes the files from the driver, and begins their preview.
    pub(crate) fn on_preflight(
        &mut self,
        result: Result<Preflight, String>,
        reloader: &Reloader,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) {
        if self.signals.awaits_preflight() {
            return self.signals.on_preflight(result, view, cx);
        }
        let Some(mut request) =
            self.current.take_if(|request| matches!(request.stage, Stage::Reading { .. }))
        else {
            return;
        };
        if request.client.is_none() {
            return;
        }

        request.findings.learn_secrets(reloader, result.as_ref().map_or(&[], |preflight| &preflight.files));
        let preflight = match result {
            Ok(preflight) => preflight,
            Err(why) => return request.reject(&[why], cx),
        };

        // The agent's own reloader must not learn of files that may never take effect.
        let tags = cx.node.local_member().tags;
        match reloader.clone().plan(&preflight.files, cx.settings, &tags) {
            Ok(plan) => {
                let flags = &reloader.sources().flags;
                let proposed = merge(&preflight.files, flags).expect("the plan has merged them").file;
                settings::compare(&proposed, &plan, reloader, &mut request.findings, cx);
                request.stage = Stage::Previewing(Box::new(Preview::begin(
                    preflight,
                    plan,
                    request.flags.is_dry_run,
                    view,
                    cx,
                )));
                self.current = Some(request);
            }
            Err(why) => {
                // The driver's errors name the file and the line.
                let errors =
                    preflight.errors.into_iter().filter(|error| error.is_fatal).map(|error| error.text);
                let errors: Vec<String> = errors.collect();
                request.reject(if errors.is_empty() { std::slice::from_ref(&why) } else { &errors }, cx);
            }
        }
    }

    /// Gives the request something that it has asked for.
    pub(crate) fn on_answer(&mut self, answer: Answer<'_>, cx: &mut Cx<'_>) {
        let Some(answer) = self.signals.on_answer(answer, cx) else { return };
        match self.current.as_deref_mut().map(|request| &mut request.stage) {
            Some(Stage::Previewing(preview)) => preview.on_answer(answer, cx),
            Some(Stage::Preparing(change)) => change.on_answer(answer, cx),
            Some(Stage::Applying(verification)) => verification.on_answer(answer, cx),
            Some(Stage::Reading { .. }) | None => {}
        }
    }

    /// The new settings and tags are in effect.
    pub(crate) fn on_applied(&mut self) {
        if let Some(Request { stage: Stage::Applying(verification), .. }) = self.current.as_deref_mut() {
            verification.on_applied();
        }
    }

    pub(crate) fn on_tags_failed(&mut self, why: &str) {
        if let Some(Request { stage: Stage::Applying(_), findings, .. }) = self.current.as_deref_mut() {
            findings.fail(format!("the tags were not updated: {why}"));
        }
    }

    pub(crate) fn on_disconnected(&mut self, conn: Conn) {
        self.queued.take_if(|queued| queued.client.conn == conn);
        if let Some(request) = &mut self.current {
            request.client.take_if(|client| client.conn == conn);
        }
    }

    /// A client has lost its access. If its own reload has replaced the token, it still learns the result.
    pub(crate) fn on_revoked(&mut self, conn: Conn, cx: &mut Cx<'_>) {
        if let Some(Queued { client, .. }) = self.queued.take_if(|queued| queued.client.conn == conn) {
            cx.respond(client, Response::Done(Err(refusal::AUTHENTICATION_REQUIRED.to_owned())));
        }
        if let Some(request) = &mut self.current
            && request.client.is_some_and(|client| client.conn == conn)
            && !matches!(request.stage, Stage::Applying(_))
        {
            request.refuse(refusal::AUTHENTICATION_REQUIRED, cx);
        }
    }

    /// New settings are in effect. Unless the current request has applied them, it has judged outdated ones.
    fn on_reloaded(&mut self) {
        let Some(request) = &mut self.current else { return };
        match &mut request.stage {
            Stage::Applying(verification) => verification.on_reload(),
            _ => request.is_overtaken = true,
        }
    }

    #[inline]
    fn advance(&mut self, view: View<'_>, cx: &mut Cx<'_>) {
        // This comes first, so that it follows all effects of a verdict, which may revoke the client's access.
        if let Some(Queued { client, reporter, until, .. }) = &mut self.queued {
            if !self.signals.is_busy() || *until <= cx.clock.now {
                cx.emit(Effect::ResumeReload);
            } else if reporter.is_due(false, cx.clock.now) {
                reporter.report(*client, "the reload that SIGHUP has begun".to_owned(), false, cx);
            }
        }

        if self.current.is_some() {
            self.current = self.current.take().and_then(|request| request.advance(view, cx));
        }
        if let Some(request) = &mut self.current {
            request.report_progress(view, cx);
        }
        if self.signals.is_busy() {
            self.signals.advance(self.current.is_some(), view, cx);
        }
    }
}

impl Part for Reloads {
    type Peers<'a> = View<'a>;

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, view: Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Reload => self.on_reloaded(),
            Input::Tick => self.advance(view, cx),
            Input::Child(id, status, output) => self.on_answer(Answer::Child(id, status, output), cx),
            Input::File(id, result) => self.on_answer(Answer::File(id, contents(result)), cx),
            Input::Answers(number, answers) => self.on_answer(Answer::Voters(number, answers), cx),
            _ => {}
        }
    }

    #[inline]
    fn deadline(&self) -> Option<Instant> {
        if let Some(Queued { reporter, until, .. }) = &self.queued {
            let resumes_at = if self.signals.is_busy() { *until } else { Instant::ORIGIN };
            return earliest([Some(resumes_at), reporter.deadline(), self.signals.deadline()]);
        }

        let Some(request) = &self.current else { return self.signals.deadline() };
        let of_stage = match &request.stage {
            Stage::Reading { until } => request.client.map(|_| *until),
            Stage::Previewing(preview) => preview.deadline(),
            Stage::Preparing(change) => change.deadline(),
            Stage::Applying(verification) => verification.deadline(),
        };
        earliest([of_stage, request.client.and(request.reporter.deadline()), self.signals.deadline()])
    }
}

/// The result of a file operation, as a preview keeps it.
fn contents(result: &Result<Option<FileContents>, &str>) -> Result<Option<Vec<u8>>, String> {
    result.clone().map(|file| file.map(|contents| contents.0)).map_err(str::to_owned)
}

impl Request {
    /// Returns the request unless it has ended.
    fn advance(mut self: Box<Self>, view: View<'_>, cx: &mut Cx<'_>) -> Option<Box<Request>> {
        match &mut self.stage {
            Stage::Reading { until } => {
                // The request stays, so that the late answer is not taken for that of the next one.
                if *until <= cx.clock.now {
                    self.refuse("the disk with the configuration does not answer", cx);
                }
            }
            Stage::Previewing(preview) => {
                if self.client.is_none() {
                    preview.cancel(cx.clock.now);
                }
                if preview.advance(view, cx) {
                    preview.conclude(&mut self.findings, view, cx);
                    let verdict = preview.verdict(&self.findings);
                    let change = preview.take_change(self.flags.is_forced, view, cx);
                    return self.decide(change, verdict, view, cx);
                }
            }
            Stage::Preparing(change) => {
                if change.advance(self.client.is_none(), cx) {
                    return self.apply(view, cx);
                }
            }
            Stage::Applying(verification) => {
                if verification.advance(&mut self.findings, view, cx) {
                    self.respond(cx);
                    return None;
                }
            }
        }
        Some(self)
    }

    /// Goes on with the previewed files if the client wants that, and nothing stands against it.
    fn decide(
        mut self: Box<Self>,
        change: Change,
        verdict: Verdict,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) -> Option<Box<Request>> {
        if !self.may_go_on(view, cx) {
            return None;
        }
        if self.flags.is_dry_run || self.findings.has_harm() && !self.flags.is_forced {
            if self.flags.is_dry_run {
                files::warn_of_rollback(view.local.config.restored(), &mut self.findings);
            } else {
                cx.emit(Effect::RefuseConfig(Box::new(verdict)));
            }
            self.respond(cx);
            return None;
        }

        self.stage = Stage::Preparing(Box::new(change));
        Some(self)
    }

    fn apply(mut self: Box<Self>, view: View<'_>, cx: &mut Cx<'_>) -> Option<Box<Request>> {
        if !self.may_go_on(view, cx) {
            return None;
        }

        let Stage::Preparing(change) = self.stage else { unreachable!("only a prepared change is applied") };
        self.findings.report.is_applied = true;
        // The markers come first, so that they reach other hosts in the same list as the removal.
        services::retire(&mut self.findings, cx);
        self.stage = Stage::Applying(Box::new(change.apply(cx)));
        Some(self)
    }

    /// Whether the client is still there, and the preview still holds. If only the latter has ended, the client is told so.
    fn may_go_on(&mut self, view: View<'_>, cx: &mut Cx<'_>) -> bool {
        if self.is_overtaken || !view.features.files.report().is_running() {
            self.refuse(
                "the agent got a signal during the preview, and this command changed nothing; run it again",
                cx,
            );
        }
        self.client.is_some()
    }

    fn report_progress(&mut self, view: View<'_>, cx: &mut Cx<'_>) {
        let is_applied = self.findings.report.is_applied;
        if let Some(client) = self.client
            && self.reporter.is_due(is_applied, cx.clock.now)
        {
            let awaits = match &self.stage {
                Stage::Reading { .. } => "the disk with the configuration".to_owned(),
                Stage::Previewing(preview) => preview.awaits(),
                Stage::Preparing(_) => "the checks before the change".to_owned(),
                Stage::Applying(verification) => verification.awaits(view),
            };
            self.reporter.report(client, awaits, is_applied, cx);
        }
    }

    /// Answers for files that no flag can apply.
    fn reject(&mut self, errors: &[String], cx: &mut Cx<'_>) {
        for error in errors {
            self.findings.harm(HarmKind::ConfigInvalid, "", error.clone());
        }
        self.findings.report.has_changes = true;
        if !self.flags.is_dry_run {
            cx.emit(Effect::RejectConfig);
        }
        self.respond(cx);
    }

    fn refuse(&mut self, why: &str, cx: &mut Cx<'_>) {
        if let Some(client) = self.client.take() {
            cx.respond(client, Response::Done(Err(why.to_owned())));
        }
    }

    fn respond(&mut self, cx: &mut Cx<'_>) {
        if let Some(client) = self.client.take() {
            let report = std::mem::take(&mut self.findings).into_redacted();
            cx.respond(client, Response::Body(Reply::Reload(report)));
        }
    }
}
