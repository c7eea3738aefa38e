//! A change of a long text of the snapshot, which spares the disk the parts that stay (native.md 10).
//!
//! Invariant: an edit applies only to the very text for which it was made, so a lost line never garbles the text.

use crate::text::Text;

/// Bytes that are compared at once. The text can have 20 kB, of which an edit changes few.
const BLOCK: usize = 64;

/// Replaces the bytes from `start` to before `end`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Edit {
    /// CRC-32 of the text before the edit.
    checksum: u32,
    start: usize,
    end: usize,
    inserted: Text,
}

impl Edit {
    pub(crate) fn between(old: &[u8], new: &[u8]) -> Edit {
        let start = common_prefix(old, new);
        let suffix = common_suffix(&old[start..], &new[start..]);

        Edit {
            checksum: crc32fast::hash(old),
            start,
            end: old.len() - suffix,
            inserted: new[start..new.len() - suffix].into(),
        }
    }

    /// Changes the text, unless the edit was made for another one.
    pub(super) fn apply(&self, text: &mut Text) {
        if self.start <= self.end && self.end <= text.len() && crc32fast::hash(text) == self.checksum {
            *text = [&text[..self.start], &self.inserted[..], &text[self.end..]].concat().into();
        }
    }

    /// `CHECKSUM START END TEXT`
    pub(super) fn encode(&self) -> Vec<u8> {
        let Edit { checksum, start, end, inserted } = self;
        [format!("{checksum} {start} {end} ").as_bytes(), &inserted[..]].concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Edit> {
        let mut fields = bytes.splitn(4, |byte| *byte == b' ');
        let checksum = str::from_utf8(fields.next()?).ok()?.parse().ok()?;
        let start = str::from_utf8(fields.next()?).ok()?.parse().ok()?;
        let end = str::from_utf8(fields.next()?).ok()?.parse().ok()?;
        Some(Edit { checksum, start, end, inserted: fields.next()?.into() })
    }
}

fn common_prefix(old: &[u8], new: &[u8]) -> usize {
    let blocks = old.as_chunks::<BLOCK>().0.iter().zip(new.as_chunks::<BLOCK>().0);
    let skipped = BLOCK * blocks.take_while(|(one, other)| one == other).count();

    let rest = old[skipped..].iter().zip(&new[skipped..]);
    skipped + rest.take_while(|(one, other)| one == other).count()
}

fn common_suffix(old: &[u8], new: &[u8]) -> usize {
    let blocks = old.as_rchunks::<BLOCK>().1.iter().rev().zip(new.as_rchunks::<BLOCK>().1.iter().rev());
    let skipped = BLOCK * blocks.take_while(|(one, other)| one == other).count();

    let rest = old[..old.len() - skipped].iter().rev().zip(new[..new.len() - skipped].iter().rev());
    skipped + rest.take_while(|(one, other)| one == other).count()
}

#[cfg(test)]
mod tests {
    use super::super::{Record, Restored};
    use super::*;
    use proptest::prelude::*;

    fn file(text: &str, edit: Edit) -> Vec<u8> {
        let mut file = Vec::new();
        Record::Drained(text.into()).write(&mut file);
        Record::DrainedEdit(edit).write(&mut file);
        file
    }

    fn read(file: &[u8]) -> String {
        Restored::parse(file, false).drained.to_string()
    }

    #[test]
    fn edit_of_another_text_or_beyond_the_end_is_ignored() {
        let edit = Edit::between(b"abc", b"adc");
        assert_eq!(read(&file("xbc", edit.clone())), "xbc");
        assert_eq!(read(&file("abc", Edit { end: 4, ..edit.clone() })), "abc");
        assert_eq!(read(&file("abc", Edit { start: 3, ..edit })), "abc");
    }

    proptest! {
        #[test]
        fn edit_of_a_long_text_has_only_what_differs(head in "[ab]{0,200}", tail in "[ab]{0,200}") {
            let edit = Edit::between(format!("{head}x{tail}").as_bytes(), format!("{head}yz{tail}").as_bytes());
            prop_assert_eq!((edit.start, edit.end, edit.inserted), (head.len(), head.len() + 1, Text::from("yz")));
        }

        #[test]
        fn edit_yields_the_new_text_unless_its_line_is_cut(old in "[ab \n]{0,8}", new in "[ab \n]{0,8}") {
            let file = file(&old, Edit::between(old.as_bytes(), new.as_bytes()));
            prop_assert_eq!(read(&file), new);
            prop_assert_eq!(read(&file[..file.len() - 1]), old);
        }
    }
}
