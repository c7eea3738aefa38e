//! Programs that run without a shell, and what they print.

use super::raw;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Beginning and end of one output of a program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Printed<'a> {
    /// The first bytes, at most [`PROGRAM_OUTPUT`] of them.
    #[serde(serialize_with = "raw")]
    pub first: &'a [u8],
    /// The last bytes that are not among the first, at most [`PROGRAM_OUTPUT`] of them.
    #[serde(serialize_with = "raw")]
    pub last: &'a [u8],
    /// Number of all bytes.
    pub total: u64,
}

/// Number of the first and of the last bytes of each output of a program that are kept: together 1 MiB.
pub const PROGRAM_OUTPUT: usize = 512 << 10;

/// Program to start without a shell, with the agent's own environment. It leads a process group, which `Action::Kill`
/// can end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Program {
    /// Name or path of the program, and its arguments.
    pub words: Vec<Vec<u8>>,
    /// User who runs it; `None` for the user of the agent.
    pub user: Option<Vec<u8>>,
    /// Variables to set: name and value.
    pub env: Vec<(Vec<u8>, Vec<u8>)>,
    /// Whether it prints to the agent's standard error. Then `Input::ProgramEnded` has no output.
    pub prints: bool,
    /// Standard input.
    #[serde(serialize_with = "raw")]
    pub stdin: Arc<[u8]>,
}
