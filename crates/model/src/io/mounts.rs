//! The answer to the question which containers have a generated file as a mount of its own.

use serde::{Deserialize, Serialize};

/// The result of `FindMounts`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundMounts {
    /// The mounts in other namespaces.
    pub copies: Vec<MountedCopy>,
    /// Why there may be more.
    pub gap: Option<MountGap>,
}

/// A file as one container sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountedCopy {
    /// The path in the question. It is bytes, because it need not be UTF-8.
    pub path: Vec<u8>,
    /// Such as `container lb`, or `process 812 (nginx)` outside a container.
    pub holder: String,
    /// How it relates to the file.
    pub state: CopyState,
}

/// Whether a container has a file's present contents, and will see the next ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyState {
    /// It has the file itself, until that is replaced.
    Attached,
    /// The file has been replaced, but has the same contents again.
    Detached,
    /// The file has been replaced, and has other contents.
    Outdated,
}

impl MountedCopy {
    pub fn is_outdated(&self) -> bool {
        self.state == CopyState::Outdated
    }
}

/// Why the driver cannot see all mounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountGap {
    /// The agent runs in a container itself, or `/proc` hides the processes of other users.
    HiddenProcesses,
    /// The search has reached its limit.
    TooMany,
}
