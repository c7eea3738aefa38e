//! Reports a failed start to the service manager.
//!
//! Decides whether the service manager should retry. A missing interface or a busy port may be available in a minute,
//! but an invalid configuration stays invalid, and restarts would only fill the log. Invariant: without a service
//! manager the agent exits with status 1, as Serf's does.

use crate::args::ValidateArgs;
use crate::commands::validate;
use crate::flags::AgentArgs;
use villein_agent::EXIT_MISCONFIGURED;
use villein_agent::internal::config::diagnostic::Severity;
use villein_agent::internal::config::merge::merge;
use villein_agent::internal::config::raw::RawConfig;
use villein_host::internal::fs::files;
use villein_host::internal::os::notify;
use villein_host::internal::preflight::diagnose;

/// Reports to the service manager, if there is one, why the agent did not start. Returns the exit status.
pub(super) fn status(args: &AgentArgs, flags: &RawConfig, message: &str) -> u8 {
    let Some(manager) = notify::service_manager() else { return 1 };
    if !is_lasting(args, flags) {
        manager.show(message);
        return 1;
    }
    let mistakes = mistakes(args);
    manager.show(if mistakes.is_empty() { message } else { &mistakes });
    EXIT_MISCONFIGURED
}

/// Does the same for an agent whose flags cannot be parsed.
pub(crate) fn status_of_misuse(message: &str) -> u8 {
    let Some(manager) = notify::service_manager() else { return 1 };
    manager.show(message);
    EXIT_MISCONFIGURED
}

/// Whether the flags or the files are wrong on any machine.
fn is_lasting(args: &AgentArgs, flags: &RawConfig) -> bool {
    let Ok(sources) = args.sources() else { return true };
    let read = files::read_config(&sources.paths);
    let merged = read.and_then(|read| merge(&read.files, flags));
    merged.map_or(true, |merged| {
        diagnose(&merged.file, false).settings.iter().any(|found| found.severity == Severity::Fatal)
    })
}

/// Diagnostics of `validate` about the files, with file names and line numbers.
fn mistakes(args: &AgentArgs) -> String {
    let files = ValidateArgs { elsewhere: true, strict: false, paths: args.config_files.clone() };
    let mut output = Vec::new();
    // Without a file there are no diagnostics, and the message of the start is shown.
    let _ = validate::run_quietly(&files, &mut output);
    String::from_utf8_lossy(&output).lines().collect::<Vec<_>>().join("; ")
}
