//! Finds the main configuration file of a master, from its command line and the paths that are built into its executable.

use super::{Title, after};
use crate::limits;
use crate::os::readers::procfs;
use crate::os::readers::root::Inode;
use crate::os::readers::table::Candidate;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use villein_model::io::processes::Gap;

/// The built-in paths of executables, by their inode and the time of its last change.
#[derive(Debug, Default)]
pub(crate) struct Builds(BTreeMap<(Inode, i64), Paths>);

impl Builds {
    /// It may be relative to the working directory. `None` if the process has ended, or has no title.
    pub(crate) fn main_file(&mut self, master: &Candidate) -> Result<Option<PathBuf>, Gap> {
        let Some(Title::Master(line)) = Title::of(master) else { return Ok(None) };
        let given = Paths::in_title(line);
        if given.main.as_ref().is_some_and(|main| main.is_absolute()) {
            return Ok(given.main);
        }

        let built = procfs::unless_ended(master.id, self.paths_in(&procfs::path(master.id, "exe")))?;
        Ok(built.map(|built| {
            let prefix = given.prefix.or(built.prefix).unwrap_or_else(|| "/usr/local/nginx".into());
            prefix.join(given.main.or(built.main).unwrap_or_else(|| "conf/nginx.conf".into()))
        }))
    }

    fn paths_in(&mut self, executable: &str) -> io::Result<Paths> {
        let file = File::open(executable)?;
        let metadata = file.metadata()?;
        let key = (Inode::of(&metadata), metadata.ctime());
        if let Some(paths) = self.0.get(&key) {
            return Ok(paths.clone());
        }

        let mut bytes = Vec::new();
        file.take(limits::NGINX_EXECUTABLE).read_to_end(&mut bytes)?;
        let paths = Paths::in_executable(&bytes);
        if self.0.len() == limits::NGINX_EXECUTABLES {
            self.0.clear();
        }
        self.0.insert(key, paths.clone());
        Ok(paths)
    }
}

/// Whether these arguments start a server, unlike `-t`, `-s reload` and the long flags of an exporter.
pub(super) fn starts_server(args: &[Vec<u8>]) -> bool {
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match flag_in(arg) {
            Some([]) => {}
            Some([b'c' | b'e' | b'g' | b'p']) => drop(args.next()),
            Some([b'c' | b'e' | b'g' | b'p', ..]) => {}
            _ => return false,
        }
    }
    true
}

/// A flag's letter, with the value that is attached to it. `-q`, which may precede another letter, changes nothing here.
fn flag_in(word: &[u8]) -> Option<&[u8]> {
    let flag = word.strip_prefix(b"-")?;
    Some(flag.strip_prefix(b"q").unwrap_or(flag))
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Paths {
    prefix: Option<PathBuf>,
    main: Option<PathBuf>,
}

impl Paths {
    /// The title joins the arguments with spaces. nginx takes only flags, so a value lasts until the next flag.
    fn in_title(line: &[u8]) -> Paths {
        // Angie puts the command line in brackets.
        let line = line.trim_ascii_end();
        let line = line.strip_suffix(b"]").unwrap_or(line);
        let words: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();

        let mut paths = Paths::default();
        for group in words.chunk_by(|_, next| !next.starts_with(b"-")) {
            match flag_in(&group.join(&b' ')) {
                Some([b'c', value @ ..]) => paths.main = Some(path(value.trim_ascii())),
                Some([b'p', value @ ..]) => paths.prefix = Some(path(value.trim_ascii())),
                _ => {}
            }
        }
        paths
    }

    /// Reads the text that `nginx -V` prints.
    fn in_executable(bytes: &[u8]) -> Paths {
        let text = after(bytes, b"configure arguments:").unwrap_or_default();
        let line = text.split(|byte| matches!(byte, 0 | b'\n')).next().unwrap_or_default();
        let value = |flag: &[u8]| {
            let (end, rest) = match after(line, flag)? {
                [b'\'', rest @ ..] => (b'\'', rest),
                rest => (b' ', rest),
            };
            rest.split(|byte| *byte == end).next().map(path)
        };
        Paths { prefix: value(b" --prefix="), main: value(b" --conf-path=") }
    }
}

fn path(bytes: &[u8]) -> PathBuf {
    OsString::from_vec(bytes.to_vec()).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn only_a_server_is_starting() {
        for (line, expected) in [
            ("-q", true),
            ("-c -t -p/srv", true),
            ("-qt", false),
            ("-c a -s reload", false),
            ("--web.listen-address=:9113", false),
        ] {
            let args: Vec<Vec<u8>> = line.split(' ').map(Into::into).collect();
            assert_eq!(starts_server(&args), expected, "{line}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn paths_are_found_in_titles_and_executables(
            prefix in "/[a-c/.é-]{0,9}",
            main in "[a-c/]{1,5}( [a-c]{1,3})?",
            noise: Vec<u8>,
        ) {
            let expected = Paths { prefix: Some(prefix.clone().into()), main: Some(main.clone().into()) };
            for title in [
                format!(" nginx -g daemon on; -p {prefix} -c {main}  "),
                format!(" v1.9 #1 [angie -c{main} -qp {prefix}]"),
            ] {
                prop_assert_eq!(&Paths::in_title(title.as_bytes()), &expected);
            }

            let text = format!("configure arguments: --prefix={prefix} --conf-path='{main}' --with-debug\n");
            prop_assert_eq!(Paths::in_executable(&[&noise[..], text.as_bytes(), &noise].concat()), expected);
            prop_assert_eq!(Paths::in_executable(&noise), Paths::default());
            Paths::in_title(&noise);
        }
    }
}
