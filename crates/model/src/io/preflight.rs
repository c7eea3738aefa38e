//! The question what the configuration on disk would do on this machine, and its answer. Nothing is changed for it.

use super::{ConfigFile, FileContents};
use serde::{Deserialize, Serialize};

/// The files to read, and those to compare them with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PreflightRequest {
    /// The files and directories with which the agent was started.
    pub paths: Vec<Vec<u8>>,
    /// Whether the files are in the subdirectory for staged copies. The answer names them as if they were not.
    pub is_staged: bool,
    /// The files to judge, if they have been read already. A pipe can be read only once.
    pub given: Option<Vec<ConfigFile>>,
    /// The files in effect. What is wrong with those already is not caused by the new ones.
    pub current: Vec<ConfigFile>,
    /// The `files` and `duties` in effect, which a refusal may have kept, for `Lists::decode`.
    pub current_lists: FileContents,
}

/// The files on disk, and what this machine says of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preflight {
    /// The files as they were read.
    pub files: Vec<ConfigFile>,
    /// The errors that only these files have.
    pub errors: Vec<SettingError>,
    /// Their other errors and their warnings, each with its file and line.
    pub warnings: Vec<String>,
    /// The lines that a reload logs, as in `Input::ConfigWarnings`.
    pub log_lines: Vec<String>,
    /// The duties with new addresses or routes that this host cannot hold.
    pub obstacles: Vec<AddressObstacle>,
}

/// An error in a setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingError {
    /// The place of the value, such as `files[2].path`; may be empty.
    pub key: String,
    /// The message, with the file and line.
    pub text: String,
    /// Whether it keeps the agent from starting.
    pub is_fatal: bool,
}

/// Why a duty's new addresses cannot be placed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressObstacle {
    /// The name of the duty.
    pub duty: Vec<u8>,
    /// A phrase for people.
    pub why: String,
    /// Whether another program holds the address or route, as keepalived does until it hands over.
    pub is_held_by_other: bool,
    /// Whether the duty's present addresses cannot be placed either.
    pub was_blocked: bool,
}

/// The files that the next start would read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ReviewRequest {
    /// The files and directories with which the agent was started.
    pub paths: Vec<Vec<u8>>,
    /// The templates to read too.
    pub templates: Vec<Vec<u8>>,
}

/// The record of a change that an earlier run has refused, with what the agent needs to compare it with the disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRefusal {
    /// The state file; empty if it cannot be read.
    pub file: FileContents,
    /// Each template of the settings that could be read, after its path.
    pub templates: Vec<(Vec<u8>, FileContents)>,
}

/// What the files of a [`ReviewRequest`] hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Review {
    /// The driver has not looked, because it has no room for the job, or because a path is a pipe or a device.
    #[default]
    Skipped,
    /// The configuration cannot be read, or names an interface that does not exist.
    Refused,
    /// It was read.
    Read {
        /// The configuration files.
        files: Vec<ConfigFile>,
        /// Each template that could be read, after its path.
        templates: Vec<(Vec<u8>, FileContents)>,
    },
}
