//! The question which files with secrets every user can read, and its answer. Paths are bytes, because they need not be UTF-8.

use serde::{Deserialize, Serialize};

/// Files to inspect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct SecretFiles {
    /// Identifies the answer.
    pub id: u64,
    /// Configuration files and directories. A file counts only if it has a key or a token now.
    pub config: Vec<Vec<u8>>,
    /// Files that are secret whatever they contain, and directories of such files.
    pub private: Vec<Vec<u8>>,
}

/// The result for [`SecretFiles`]. Files that are protected or do not exist are in no list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InspectedFiles {
    /// The request that this answers.
    pub id: u64,
    /// The files that every user can read.
    pub readable: Vec<Vec<u8>>,
    /// The paths that could not be inspected, each with the reason.
    pub failed: Vec<(Vec<u8>, String)>,
    /// The files and directories through which every user can change the configuration.
    pub writable: Vec<Vec<u8>>,
}
