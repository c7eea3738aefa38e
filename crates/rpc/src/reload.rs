//! The request `reload`, and its reply (rpc.md 10.8).

use crate::client::{Client, RpcError};
use crate::request::Request;
use crate::response::{DecodeError, FromReply};
use crate::table::records;
use crate::text::Text;
use std::time::Duration;

/// The environment variable that identifies a running command of a generated file. A client passes it on as [`Reload::caller`].
pub const CALLER_VARIABLE: &str = "VILLEIN_FILE_COMMAND";

/// Time for the first reply. It is generous, because the agent may load and preview large files before it reports progress.
const FIRST_REPLY_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The directory from which an agent under `hardening.conf` reads its private copies of the configuration.
pub const PRIVATE_COPIES: &str = "/run/villein-settings";

/// The configuration directory of the packaged service, which has their originals.
pub const CONFIG_DIR: &str = "/etc/villein";

/// The directory inside [`PRIVATE_COPIES`] in which root proposes new copies.
pub const STAGED: &str = ".proposed";

/// The refusal of such an agent, if the request does not say that new copies are staged.
pub const NEEDS_STAGING: &str =
    "this agent reads private copies of its configuration, which only 'villein reload' as root can renew";

/// The [`Harm::code`] of files that the agent cannot load. No flag overrides that.
pub const CONFIG_INVALID: &str = "config-invalid";

/// Values of [`FileChange::state`].
pub mod state {
    /// The file has these contents already.
    pub const UNCHANGED: &str = "unchanged";
    /// It gets new contents.
    pub const CHANGED: &str = "changed";
    /// It does not exist yet.
    pub const CREATED: &str = "created";
    /// It is left as it is, until it has what it waits for.
    pub const HELD: &str = "held";
    /// It cannot be rendered, read or written.
    pub const FAILED: &str = "failed";
}

records! {
    derive(Debug, Eq);

    /// Body of `reload`. It names no file and no setting, so that full access does not become root.
    pub struct Reload {
        /// Whether only the effect is wanted.
        pub is_dry_run: bool = "DryRun",
        /// Whether harm is accepted.
        pub is_forced: bool = "Force",
        /// Whether new private copies are in [`STAGED`].
        pub is_staged: bool = "Staged",
        /// Whether the client accepts any number of [`Progress`] before the reply.
        pub wants_progress: bool = "Progress" unless false,
        /// The client's [`CALLER_VARIABLE`], if it has one.
        pub caller: Text = "Caller" unless "",
    }

    /// Body of an interim reply to `reload`.
    pub struct Progress {
        /// What the agent waits for, as a phrase for people. It is never empty, and the final reply lacks it.
        pub awaits: Text = "Awaits",
        /// Whether the agent has reloaded.
        pub is_applied: bool = "Applied",
    }

    /// Body of the reply to `reload`.
    pub struct ReloadReport {
        /// The values that differ from those in effect.
        pub settings: Vec<SettingChange> = "Settings",
        /// What happens to services, checks, duties, addresses and the entries of files.
        pub changes: Vec<Change> = "Changes",
        /// One run of each new or changed health check.
        pub checks: Vec<CheckRun> = "Checks",
        /// All generated files of the new configuration.
        pub files: Vec<FileChange> = "Files",
        /// What `validate` would say of the files, apart from what is harm.
        pub warnings: Vec<Text> = "Warnings",
        /// What the change would break.
        pub harm: Vec<Harm> = "Harm",
        /// Whether a setting or a template differs from what the agent has accepted last, or a generated file would change.
        pub has_changes: bool = "HasChanges",
        /// Whether the agent has reloaded.
        pub is_applied: bool = "Applied",
        /// The parts that have failed after that.
        pub failures: Vec<Text> = "Failures",
        /// The generated files that wait for instances, or for the cluster.
        pub waiting: Vec<Text> = "Waiting",
        /// The checks that have passed both before and after the change.
        pub verified: Vec<Text> = "Verified" unless Vec::<Text>::new(),
        /// The generated files whose change was taken back.
        pub restored: Vec<Text> = "Restored" unless Vec::<Text>::new(),
        /// Whether their programs have loaded them, and the checks pass again.
        pub has_recovered: bool = "Recovered" unless false,
    }

    /// One value that differs.
    pub struct SettingChange {
        /// Its place, with entries by their names, such as `services[web].port`.
        pub key: Text = "Key",
        /// The value in effect as JSON, without keys and tokens; empty if there is none.
        pub old: Text = "Old",
        /// The same for the value in the files.
        pub new: Text = "New",
        /// Whether only a restart applies it.
        pub needs_restart: bool = "NeedsRestart",
    }

    /// What happens to one thing.
    pub struct Change {
        /// `service`, `check`, `duty`, `address` or `file`.
        pub kind: Text = "Kind",
        /// Its name.
        pub name: Text = "Name",
        /// `added`, `removed`, `changed`, `restarted` or `moved`.
        pub action: Text = "Action",
        /// A phrase for people; may be empty.
        pub note: Text = "Note",
    }

    /// The result of one run of a check.
    pub struct CheckRun {
        /// `service`, `check` for one of the host, `duty` or `site`.
        pub kind: Text = "Kind",
        /// The name of that.
        pub name: Text = "Name",
        /// Whether it has passed.
        pub has_passed: bool = "Passed",
        /// Why it has failed.
        pub why: Text = "Why",
    }

    /// What becomes of a generated file.
    pub struct FileChange {
        /// Its path.
        pub path: Text = "Path",
        /// One of [`state`].
        pub state: Text = "State",
        /// Why it is held or has failed, or else why its contents are left out.
        pub why: Text = "Why",
        /// Whether the next two fields have its contents. They do only if those differ, and hold no value of the store.
        pub has_contents: bool = "HasContents",
        /// The contents on the disk.
        pub old: Text = "Old",
        /// The contents that the agent would write.
        pub new: Text = "New",
        /// `passed` or `failed`; empty if its `check` was not run.
        pub check: Text = "Check",
        /// Why that has failed.
        pub check_error: Text = "CheckError",
    }

    /// Something that the change would break.
    pub struct Harm {
        /// A stable code, such as `file-loses-service`.
        pub code: Text = "Code",
        /// The file, service, duty, address or setting.
        pub subject: Text = "Subject",
        /// A sentence for people.
        pub text: Text = "Text",
    }
}

/// Requests a reload, and waits for as long as the agent reports its progress.
pub fn call(
    client: &mut Client,
    flags: Reload,
    mut on_progress: impl FnMut(Progress),
) -> Result<ReloadReport, RpcError> {
    let request = Request::Reload(Reload { wants_progress: true, ..flags });
    let mut reply = client.call_within(&request, Some(FIRST_REPLY_TIMEOUT))?;
    loop {
        match reply {
            ReloadReply::Interim(progress) => on_progress(progress),
            ReloadReply::Final(report) => return Ok(*report),
        }
        reply = client.further_answer()?;
    }
}

enum ReloadReply {
    Interim(Progress),
    Final(Box<ReloadReport>),
}

impl FromReply for ReloadReply {
    fn from_reply(object: &[u8]) -> Result<ReloadReply, DecodeError> {
        let progress = Progress::from_reply(object)?;
        if progress.awaits.is_empty() {
            return Ok(ReloadReply::Final(ReloadReport::from_reply(object)?.into()));
        }
        Ok(ReloadReply::Interim(progress))
    }
}
