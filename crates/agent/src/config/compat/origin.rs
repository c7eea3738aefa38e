//! Maps a key of merged frozen settings back to its file and line.

use super::decode::{Decoded, Problem};
use super::table::File;
use crate::config::origins;

/// Sources of settings in their order, each with its path.
#[derive(Debug, Default)]
pub struct Origins {
    inner: origins::Origins,
}

impl Origins {
    /// Takes files, and the flags that override them.
    pub fn new(files: Vec<(String, Decoded)>, flags: &File) -> Origins {
        let files = files.into_iter().map(|(path, decoded)| (path, decoded.into_raw()));
        Origins { inner: origins::Origins::new(files.collect(), &flags.into()) }
    }

    /// All settings together.
    pub fn merged(&self) -> File {
        File::from(&self.inner.merged())
    }

    /// Gives a problem of the merged settings the key and the line that it has in its file. Also returns the index of
    /// that file; `None` if no file has caused it.
    pub fn place(&self, problem: Problem) -> (Option<usize>, Problem) {
        self.inner.place(problem)
    }

    /// A problem of the merged settings as a line for the operator.
    pub fn told(&self, problem: Problem) -> String {
        self.inner.told(problem)
    }

    /// Entries whose path or name is also defined in an earlier file. They prevent the start.
    pub fn copies(&self) -> Vec<Problem> {
        self.inner.copies()
    }

    /// Warning about files with different lists of voters, which are combined.
    pub fn other_voters(&self) -> Option<Problem> {
        self.inner.other_voters()
    }
}
