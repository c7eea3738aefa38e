//! `reload`: has the agent judge the configuration on disk by its effect, and apply it unless that would do harm.
//!
//! The agent does the work, with its own privileges. This command only renews the private copies of an agent under
//! `hardening.conf`, and prints the report. Invariant: exit status 0 or 2 means that no part has failed, and that no harm was
//! found or it was forced.

mod diff;
mod json;
mod progress;
mod text;

use std::io::Write;
use std::path::Path;

use villein_client::{Failure, Outcome, connect};
use villein_host::fs::private_copies::StagedCopies;
use villein_model::text::escape;
use villein_rpc::reload::{
    CALLER_VARIABLE, CONFIG_INVALID, NEEDS_STAGING, PRIVATE_COPIES, Reload, ReloadReport, STAGED, call,
};
use villein_rpc::response::refusal::UNSUPPORTED_COMMAND;
use villein_rpc::system::os_words;
use villein_rpc::{Client, RpcError};

use self::progress::{Tracker, UNCHANGED};
use super::config::CONFIG_DIR;
use super::{Format, output_format, succeed};
use crate::args::ReloadArgs;

const SERF_AGENT: &str = "This agent can neither preview a change nor report its result, because it is Serf. Nothing was \
                          changed. To reload it, send it SIGHUP.";

const NEEDS_ROOT: &str = "This agent runs under hardening.conf, and only root can renew its private copies of the \
                          configuration. Nothing was changed. Run the command as root on the agent's host.";

/// How a request has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// The agent cannot load the files.
    Invalid,
    /// The change would do harm, and was not forced.
    Harmful,
    /// A dry run has found nothing that stops a reload.
    Previewed,
    Applied,
    /// It was applied, and a part has failed.
    Failed,
}

pub(crate) fn run(args: &ReloadArgs, out: &mut impl Write) -> Outcome {
    let format = output_format(&args.format)?;
    if !args.words.is_empty() {
        return Err(Failure::Misuse(Some(
            "The agent reloads the files that it was started with, so give no path.",
        )));
    }

    // Standard output holds only the report, because programs read it.
    let report = request(args).map_err(|failure| match failure {
        Failure::Message(text) => Failure::Remark(escape::block(&text).into_bytes()),
        failure => failure,
    })?;
    let verdict = Verdict::of(&report, args);
    match format {
        Format::Text => text::print(&report, verdict, args.dry_run, out)?,
        Format::Json => json::print(&report, verdict, out)?,
    }

    match verdict {
        Verdict::Previewed | Verdict::Applied => succeed(args.detailed_exitcode && report.has_changes),
        Verdict::Invalid | Verdict::Harmful | Verdict::Failed => Err(Failure::AlreadyReported),
    }
}

fn request(args: &ReloadArgs) -> Result<ReloadReport, Failure> {
    let mut client = connect(&args.rpc).map_err(unchanged)?;
    let mut tracker = Tracker::new(args.dry_run);
    let flags = Reload {
        is_dry_run: args.dry_run,
        is_forced: args.force,
        caller: std::env::var_os(CALLER_VARIABLE).unwrap_or_default().as_encoded_bytes().into(),
        ..Reload::default()
    };

    match call(&mut client, flags.clone(), |progress| tracker.on_progress(progress)) {
        Err(RpcError::Refused(why)) if why == UNSUPPORTED_COMMAND => Err(Failure::Message(SERF_AGENT.into())),
        Err(RpcError::Refused(why)) if why == NEEDS_STAGING => {
            request_with_copies(&mut client, flags, tracker)
        }
        result => result.map_err(|error| tracker.failure(&error)),
    }
}

/// For a failure before the agent has had the request.
fn unchanged(failure: Failure) -> Failure {
    match failure {
        Failure::Message(text) => Failure::Message([&text[..], b"\n", UNCHANGED.as_bytes()].concat()),
        failure => failure,
    }
}

fn request_with_copies(
    client: &mut Client,
    flags: Reload,
    mut tracker: Tracker,
) -> Result<ReloadReport, Failure> {
    if !rustix::process::geteuid().is_root() || !Path::new(PRIVATE_COPIES).is_dir() {
        return Err(Failure::Message(NEEDS_ROOT.into()));
    }

    let copies = StagedCopies::stage(Path::new(CONFIG_DIR), Path::new(PRIVATE_COPIES))
        .map_err(|why| unchanged(Failure::Message(why.into_bytes())))?;
    let mut report =
        match call(client, Reload { is_staged: true, ..flags }, |progress| tracker.on_progress(progress)) {
            Ok(report) => report,
            Err(error) => {
                // Otherwise SIGHUP would undo the change. The error at hand matters more than a failure of this.
                if tracker.is_applied {
                    let _ = copies.commit();
                }
                return Err(tracker.failure(&error));
            }
        };

    // The operator edits the originals.
    for text in report.warnings.iter_mut().chain(report.harm.iter_mut().map(|harm| &mut harm.text)) {
        let staged = format!("{PRIVATE_COPIES}/{STAGED}");
        *text = text.to_string().replace(&staged, CONFIG_DIR).replace(PRIVATE_COPIES, CONFIG_DIR).into();
    }

    if report.is_applied
        && let Err(error) = copies.commit()
    {
        let why = os_words(&error);
        report.failures.push(
            format!(
                "the copies in {PRIVATE_COPIES} were not renewed, so SIGHUP would undo the change: {why}"
            )
            .into(),
        );
    }
    Ok(report)
}

impl Verdict {
    fn of(report: &ReloadReport, args: &ReloadArgs) -> Verdict {
        if report.is_applied {
            if report.failures.is_empty() { Verdict::Applied } else { Verdict::Failed }
        } else if report.harm.iter().any(|harm| harm.code == CONFIG_INVALID) {
            Verdict::Invalid
        } else if args.dry_run && (report.harm.is_empty() || args.force) {
            Verdict::Previewed
        } else {
            Verdict::Harmful
        }
    }
}
