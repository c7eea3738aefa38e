//! The names of the files in this host's mirrored directories, as templates get them.
//!
//! The agent decides which names those are. Invariant: a directory that no entry mirrors is an error and never an empty list,
//! because a load balancer would lose all its sites for a misspelt path.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use villein_template::Value;

/// The name of the function that lists a directory.
pub(super) const FUNCTION: &str = "mirrored";

/// All functions that read the names. A template that calls one is rendered again when they change.
pub(super) const READERS: [&str; 2] = [FUNCTION, "sites"];

/// The directories that entries of `files` mirror, each with the names of its files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mirrored {
    /// The names are sorted.
    Known(Arc<BTreeMap<PathBuf, Vec<String>>>),
    /// For a dry run, which knows no entries. Every directory has one file.
    MadeUp,
}

impl Mirrored {
    /// The sorted names of the files in a directory. `Err` completes a template's error, and names the remedy.
    pub fn names(&self, directory: &str) -> Result<Vec<String>, String> {
        let Mirrored::Known(directories) = self else { return Ok(vec!["www.example.com".to_owned()]) };
        directories.get(Path::new(directory)).cloned().ok_or_else(|| {
            format!(
                "fails: no entry mirrors the directory '{directory}': add one with this \"path\" and a \"prefix\" to \"files\""
            )
        })
    }

    /// The value of [`FUNCTION`].
    pub(super) fn function(&self) -> Value {
        let mirrored = self.clone();
        villein_template::list_function(move |directory| mirrored.names(directory))
    }
}

impl Default for Mirrored {
    fn default() -> Mirrored {
        Mirrored::Known(Arc::default())
    }
}

impl FromIterator<(PathBuf, Vec<String>)> for Mirrored {
    fn from_iter<I: IntoIterator<Item = (PathBuf, Vec<String>)>>(directories: I) -> Mirrored {
        Mirrored::Known(Arc::new(directories.into_iter().collect()))
    }
}
