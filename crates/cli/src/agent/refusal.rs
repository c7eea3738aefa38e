//! Reports a failed start to the service manager.
//!
//! Decides whether the service manager should retry. A missing interface or a busy port may be available in a minute,
//! but an invalid configuration stays invalid, and restarts would only fill the log. Invariant: without a service
//! manager the agent exits with status 1, as Serf's does.

use crate::args::ValidateArgs;
use crate::commands::validate;
use crate::flags::AgentArgs;
use villein_agent::EXIT_MISCONFIGURED;
use villein_config::File;
use villein_config::diagnostic::Severity;
use villein_config::merge::merge;
use villein_host::fs::files;
use villein_host::os::notify;
use villein_host::preflight::validate::diagnose;

/// Reports to the service manager, if there is one, why the agent did not start. Returns the exit status.
pub(super) fn status(args: &AgentArgs, message: &str) -> u8 {
    let Some(manager) = notify::service_manager() else { return 1 };
    if !is_lasting(args) {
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

/// Whether the flags or the files are wrong, so that only the operator can help.
fn is_lasting(args: &AgentArgs) -> bool {
    let Ok(sources) = args.sources() else { return true };
    let read = files::read_config(&sources.paths);
    let merged = read.and_then(|read| merge(&read.files, &args.flags));
    merged.map_or(true, |merged| {
        let is_invalid =
            diagnose(&merged.file, false).settings.iter().any(|found| found.severity == Severity::Fatal);
        is_invalid || lacks_key(&merged.file)
    })
}

/// Whether `keyring_file` does not exist, and neither `encrypt_key` nor a join token has a key from which to create it.
fn lacks_key(file: &File) -> bool {
    let is_missing =
        file.keyring_file.as_ref().is_some_and(|path| path.try_exists().is_ok_and(|exists| !exists));
    is_missing
        && file.encrypt_key.is_none()
        && diagnose(file, true)
            .settings
            .iter()
            .any(|found| found.severity == Severity::Fatal && found.key == "keyring_file")
}

/// Diagnostics of `validate` about the files, with file names and line numbers.
fn mistakes(args: &AgentArgs) -> String {
    let files = ValidateArgs { elsewhere: true, strict: false, paths: args.config_files.clone() };
    let mut output = Vec::new();
    // Without a file there are no diagnostics, and the message of the start is shown.
    let _ = validate::run_quietly(&files, &mut output);
    String::from_utf8_lossy(&output).lines().collect::<Vec<_>>().join("; ")
}
