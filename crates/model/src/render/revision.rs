//! The word by which a program shows which version of its generated file it runs.
//!
//! It is random, and no hash of the file, because everybody who can reach the program may read it, and the file may hold secrets.
//! Its form is frozen: an agent reads it back from the file that an earlier release has written.

use std::borrow::Cow;
use std::fmt;

/// The name of the variable in templates.
pub(crate) const VARIABLE: &str = "revision";

/// Its value for an entry without `loaded`.
pub(crate) const CONSTANT: &str = "none";

const PREFIX: &str = "villein-";
const DIGITS: usize = 16;

/// One version of a file. It is displayed as `villein-` and 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revision(pub u64);

impl Revision {
    /// What a template gets. Only its output shows whether the file needs a new revision.
    pub const PLACEHOLDER: Revision = Revision(0);

    /// The first revision in a file or in a program's answer.
    pub fn first_in(text: &[u8]) -> Option<Revision> {
        all_in(text).next().map(|(_, revision)| revision)
    }

    pub fn each_in(text: &[u8]) -> impl Iterator<Item = Revision> {
        all_in(text).map(|(_, revision)| revision)
    }

    pub fn is_in(self, text: &[u8]) -> bool {
        all_in(text).any(|(_, found)| found == self)
    }

    /// Writes another revision wherever the text has this one. All have the same length.
    pub fn replace(self, text: &mut [u8], new: Revision) {
        let new = new.to_string();
        let places: Vec<usize> = all_in(text).filter(|(_, found)| *found == self).map(|(at, _)| at).collect();
        for at in places {
            text[at..][..new.len()].copy_from_slice(new.as_bytes());
        }
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{:0DIGITS$x}", self.0)
    }
}

/// The text with the placeholder for each revision.
pub fn without_revisions(text: &[u8]) -> Cow<'_, [u8]> {
    let mut plain = Cow::Borrowed(text);
    for (at, _) in all_in(text).filter(|(_, revision)| *revision != Revision::PLACEHOLDER) {
        plain.to_mut()[at + PREFIX.len()..][..DIGITS].fill(b'0');
    }
    plain
}

/// Each revision with its position. The event loop searches files of many megabytes, so the search is vectorised.
fn all_in(text: &[u8]) -> impl Iterator<Item = (usize, Revision)> {
    memchr::memmem::find_iter(text, PREFIX).filter_map(|at| {
        let mut number = 0;
        for digit in text[at + PREFIX.len()..].get(..DIGITS)? {
            let value = b"0123456789abcdef".iter().position(|known| known == digit)?;
            number = number << 4 | value as u64;
        }
        Some((at, Revision(number)))
    })
}

/// The first revision in a text, for the fuzzer.
pub fn first_revision(text: &[u8]) -> Option<String> {
    Revision::first_in(text).map(|revision| revision.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn only_a_whole_revision_counts() {
        for (text, expected) in [
            ("return 200 \"villein-00000000000000ff\\n\";", Some(255)),
            ("villein-drain villein-villein-0000000000000001 villein-0000000000000002", Some(1)),
            ("villein-00000000000000f", None),
            ("villein-00000000000000FF", None),
            ("villein-+00000000000000f", None),
            (CONSTANT, None),
        ] {
            assert_eq!(Revision::first_in(text.as_bytes()), expected.map(Revision), "{text}");
        }
    }

    #[test]
    fn only_the_given_revision_is_replaced() {
        let text = |first: Revision| format!("{first} {}{first}villein-0", Revision(7)).into_bytes();
        let mut replaced = text(Revision::PLACEHOLDER);
        Revision::PLACEHOLDER.replace(&mut replaced, Revision(255));
        assert_eq!(replaced, text(Revision(255)));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn revision_is_found_between_any_bytes(before: Vec<u8>, number: u64, after: Vec<u8>) {
            let text = [before, Revision(number).to_string().into_bytes(), after].concat();
            prop_assert_eq!(Revision::first_in(&text), Some(Revision(number)));
            prop_assert!(!Revision(!number).is_in(&text));
        }
    }
}
