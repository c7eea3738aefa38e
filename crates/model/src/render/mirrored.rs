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

/// Bytes of a name. File systems allow 255, and the hidden files beside a generated one have names that are 26 bytes longer.
const NAME_BYTES: usize = 229;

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

    /// The paths of all files.
    pub fn paths(&self) -> impl Iterator<Item = PathBuf> {
        self.directories().flat_map(|(directory, names)| names.iter().map(|name| directory.join(name)))
    }

    /// Whether it has the file with this path.
    pub fn contains(&self, path: &Path) -> bool {
        let mut own = self.directories().filter(|(directory, _)| path.parent() == Some(directory));
        own.any(|(_, names)| names.iter().any(|name| path.file_name() == Some(name.as_ref())))
    }

    fn directories(&self) -> impl Iterator<Item = (&PathBuf, &Vec<String>)> {
        let known = if let Mirrored::Known(directories) = self { Some(&**directories) } else { None };
        known.into_iter().flatten()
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

/// The name of the file for the part of a key that follows the prefix. `Err` says why that key gets no file.
///
/// A name stays in its directory, cannot be mistaken for a draft or a backup, and is a plain word in any configuration.
pub fn file_name(rest: &[u8]) -> Result<&str, &'static str> {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b".-_+@*".contains(byte);
    match rest {
        [] => Err("it has no name after the prefix"),
        [b'.', ..] => Err("its name begins with a dot"),
        _ if rest.contains(&b'/') => Err("it has a slash after the prefix"),
        _ if rest.len() > NAME_BYTES => Err("its name is too long for a file"),
        _ if !rest.iter().all(is_plain) => {
            Err("its name may have only ASCII letters, digits and . - _ + @ *")
        }
        _ => Ok(str::from_utf8(rest).expect("it is ASCII")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::Host;
    use crate::render::Form;
    use crate::render::extras::Extras;
    use crate::render::selector::Chosen;
    use crate::render::template::{Template, review};
    use proptest::prelude::*;

    #[test]
    fn template_lists_only_a_mirrored_directory() {
        let render = |directory: &str| {
            let template = Template::new("t", &format!("{{{{ mirrored('{directory}') | join(',') }}}}"));
            assert!(template.reads_mirrors());
            assert_eq!(review(&template), Ok(Vec::new()));

            let mirrored = [("/tls".into(), vec!["a".to_owned(), "b".to_owned()])].into_iter().collect();
            let chosen = Chosen { members: Vec::new(), services: Vec::new() };
            let extras = Extras { mirrored, ..Extras::default() };
            extras
                .render(&Form::Template(template), &chosen, &Host::default(), None)
                .map(|contents| contents.bytes)
        };
        assert_eq!(render("/tls"), Ok(b"a,b".to_vec()));
        assert_eq!(render("/tls/"), Ok(b"a,b".to_vec()));
        assert!(render("/tsl").is_err_and(|why| why.contains("no entry mirrors the directory '/tsl'")));
    }

    #[test]
    fn only_plain_names_become_files() {
        for name in ["www.example.com", "*.example.com", "a..b", &"a".repeat(NAME_BYTES)] {
            assert_eq!(file_name(name.as_bytes()), Ok(name));
        }
        for name in [
            "",
            ".",
            "..",
            ".a.villein-old",
            "../a",
            "a/b",
            "a/",
            "a b",
            "a\n",
            "é",
            &"a".repeat(NAME_BYTES + 1),
        ] {
            assert!(file_name(name.as_bytes()).is_err(), "{name:?}");
        }
    }

    proptest! {
        #[test]
        fn name_stays_in_its_directory(rest in "[a./\\x00]{0,5}") {
            if let Ok(name) = file_name(rest.as_bytes()) {
                let path = Path::new("/d").join(name);
                prop_assert_eq!((path.parent(), path.file_name()), (Some(Path::new("/d")), Some(name.as_ref())));
            }
        }
    }
}
