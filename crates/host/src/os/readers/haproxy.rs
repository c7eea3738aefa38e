//! What HAProxy's command line says: its files, and whether it has a master.
//!
//! Files that its configuration names, such as maps and certificates, are not found.

use super::inclusion::Inclusion;
use super::root::{Inode, Root};
use super::table::Candidate;
use glob::Pattern;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use villein_model::io::processes::Gap;

/// Whether it is a master, or runs without one.
pub(super) fn is_top(process: &Candidate, all: &[Candidate]) -> bool {
    !all.iter().any(|parent| process.is_child_of(parent))
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Arguments<'a> {
    /// Files and directories. There are none for a run that only checks them.
    files: Vec<&'a Path>,
    /// The keyword `master-worker` has the same effect as this flag.
    pub(super) has_master: bool,
}

impl<'a> Arguments<'a> {
    pub(super) fn parse(args: &'a [Vec<u8>]) -> Arguments<'a> {
        let as_path = |arg: &'a Vec<u8>| Path::new(OsStr::from_bytes(arg));
        let mut parsed = Arguments::default();
        let mut args = args.iter().skip(1);
        // HAProxy tells most flags by their first letter.
        while let Some(arg) = args.next() {
            match arg[..] {
                [b'-', b'c' | b'v', ..] => return Arguments::default(),
                [b'-', b'W', ..] => parsed.has_master = true,
                [b'-', b'f', ..] => parsed.files.extend(args.next().map(as_path)),
                [b'-', b'-'] => parsed.files.extend(args.by_ref().map(as_path)),
                _ => {}
            }
        }
        parsed
    }

    pub(super) fn search(&self, root: &mut Root, wanted: &BTreeSet<Inode>) -> Result<Inclusion, Gap> {
        let in_directory = Pattern::new("*.cfg").expect("the pattern is valid");
        let mut result = Inclusion::Absent;
        for named in &self.files {
            let paths = match root.find(named)? {
                Some(found) if found.metadata.is_dir() => root.list(named, &in_directory)?,
                Some(_) => vec![named.to_path_buf()],
                None => {
                    result = Inclusion::Unknown;
                    continue;
                }
            };
            for path in paths {
                if root.find(&path)?.is_some_and(|found| wanted.contains(&Inode::of(&found.metadata))) {
                    return Ok(Inclusion::Included);
                }
            }
        }
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn command_lines_name_their_files() {
        for (line, files, has_master) in [
            ("haproxy -Ws -f /a -f conf.d -p /run/pid -sf 7 8", &["/a", "conf.d"][..], true),
            ("haproxy -D -C /etc -- a b", &["a", "b"], false),
            ("haproxy -Ws -f /a -c -q", &[], false),
            ("haproxy -f", &[], false),
        ] {
            let args: Vec<Vec<u8>> = line.split(' ').map(Into::into).collect();
            let files = files.iter().map(Path::new).collect();
            assert_eq!(Arguments::parse(&args), Arguments { files, has_master }, "{line}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn file_may_have_any_name(name: Vec<u8>) {
            let args = ["haproxy".into(), "-f".into(), name.clone()];
            prop_assert_eq!(Arguments::parse(&args).files, [Path::new(OsStr::from_bytes(&name))]);
        }
    }
}
