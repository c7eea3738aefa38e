//! Follows the `include` directives of nginx's configuration.
//!
//! It splits words as nginx does, but judges no syntax. Invariant: each file is read at most once, so a loop ends.

use crate::os::readers::inclusion::Inclusion;
use crate::os::readers::root::{Inode, Root};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use villein_model::io::processes::Gap;

/// Searches the main file and all that it includes for a wanted file.
pub(crate) fn search(root: &mut Root, main: &Path, wanted: &BTreeSet<Inode>) -> Result<Inclusion, Gap> {
    // An editor may have removed or emptied it for a moment.
    let is_usable = |inode, length| length > 0 || wanted.contains(&inode);
    if !root.find(main)?.is_some_and(|found| is_usable(Inode::of(&found.metadata), found.metadata.len())) {
        return Ok(Inclusion::Unknown);
    }

    // A relative path starts at the directory of the main file, whichever file has the directive.
    let base = main.parent().unwrap_or(main);
    let mut pending = vec![main.to_owned()];
    let mut seen = BTreeSet::new();
    while let Some(path) = pending.pop() {
        let Some(found) = root.find(&path)? else { continue };
        let inode = Inode::of(&found.metadata);
        if wanted.contains(&inode) {
            return Ok(Inclusion::Included);
        }
        if !seen.insert(inode) {
            continue;
        }

        // Many server blocks include the same snippet.
        let patterns: BTreeSet<Vec<u8>> =
            includes(&root.read(&found)?).take(crate::limits::READER_PATHS).collect();
        for pattern in patterns {
            pending.extend(root.expand(&base.join(OsStr::from_bytes(&pattern)))?);
        }
    }
    Ok(Inclusion::Absent)
}

/// The arguments of the `include` directives in a file.
fn includes(mut text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let mut may_be_directive = true;
    let mut is_argument = false;
    std::iter::from_fn(move || {
        loop {
            match text.first()? {
                b'#' => text = &text[text.iter().position(|byte| *byte == b'\n')?..],
                // The start of a line counts too, because a block of Lua may hide its end from these rules.
                b';' | b'{' | b'}' | b'\n' => {
                    may_be_directive = true;
                    is_argument &= text[0] == b'\n';
                    text = &text[1..];
                }
                byte if byte.is_ascii_whitespace() => text = &text[1..],
                _ => {
                    let word = take_word(&mut text);
                    if std::mem::take(&mut is_argument) {
                        return Some(word);
                    }
                    is_argument = may_be_directive && word == b"include";
                    may_be_directive = false;
                }
            }
        }
    })
}

/// Removes a word from the beginning of the text, and returns it without quotes and escapes.
fn take_word(text: &mut &[u8]) -> Vec<u8> {
    let quote = text.first().copied().filter(|byte| matches!(byte, b'"' | b'\''));
    let mut rest = &text[usize::from(quote.is_some())..];
    let mut word = Vec::new();
    loop {
        match rest {
            [b'\\', escaped, tail @ ..] => {
                word.push(*escaped);
                rest = tail;
            }
            [byte, tail @ ..] if Some(*byte) == quote => {
                rest = tail;
                break;
            }
            [byte, ..] if quote.is_none() && (byte.is_ascii_whitespace() || matches!(byte, b';' | b'{')) => {
                break;
            }
            [byte, tail @ ..] => {
                word.push(*byte);
                rest = tail;
            }
            [] => break,
        }
    }
    *text = rest;
    word
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;
    use nix::sys::stat::Mode;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use std::fs;
    use std::os::unix::fs::symlink;

    #[test]
    fn search_follows_patterns_and_links_and_survives_loops_and_pipes() {
        let dir = TempDir::new();
        fs::create_dir_all(dir.at("etc/sites")).expect("the directory can be written");
        dir.with(
            "etc/main",
            "include main; include pipe; include loop; include /none/*; include s?te[^x]/**.conf;",
        );
        nix::unistd::mkfifo(&dir.at("etc/pipe"), Mode::S_IRWXU).expect("the directory can be written");
        symlink("loop", dir.at("etc/loop")).expect("the directory can be written");
        symlink("../../linked", dir.at("etc/sites/a.conf")).expect("the directory can be written");

        dir.with("etc/sites/b.conf", "include nested;");
        for (name, expected) in [
            ("linked", Inclusion::Included),
            ("etc/nested", Inclusion::Included),
            ("etc/sites/nested", Inclusion::Absent),
            ("etc/sites/.draft.conf", Inclusion::Absent),
        ] {
            let wanted = Inode::of(&fs::metadata(dir.with(name, "")).expect("it is there"));
            let mut root = Root::at(dir.path(), "/etc".into()).expect("it is there");
            assert_eq!(search(&mut root, Path::new("main"), &[wanted].into()), Ok(expected), "{name}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn only_directives_are_found(
            path in "[a-c/*.]{1,5}[a-c#}]{0,2}",
            quote in "[\"']?",
            gap in "[ \t\n]{1,2}",
            before in prop::sample::select(vec![
                "",
                "http {",
                "# include no;\n",
                "return 200 'a; include no;';",
                "add_header include no;",
                "set $a \"\\\"; include no;\";",
                "set_by_lua_block $n { return #t }\n",
            ]),
        ) {
            let text = format!("{before}include{gap}{quote}{path}{quote};");
            prop_assert_eq!(includes(text.as_bytes()).collect::<Vec<_>>(), [path.into_bytes()]);
        }

        #[test]
        fn any_text_ends(text in "(include|[ \n;{}#\"'\\\\a\0]){0,40}") {
            prop_assert!(includes(text.as_bytes()).count() <= text.matches("include").count());
        }
    }
}
