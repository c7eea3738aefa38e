//! The beginning or the end of a text that is too long for its reader.
//!
//! This file decides where the text is cut. It also writes a remark for asking nodes that know no other sign that an
//! answer was longer. Invariant: a character is never cut in two.

/// As much of the beginning of a text as there is room for. It ends with a whole line, unless that would leave out half
/// of it.
pub fn beginning(text: &[u8], room: usize) -> &[u8] {
    let text = &text[..text.len().min(room)];
    let lines = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
    if lines > text.len() / 2 { &text[..lines] } else { whole_characters(text) }
}

/// The end of a text that was cut before `text` began. It begins with a whole line, unless that would leave out half of
/// it.
pub fn ending(text: &[u8]) -> &[u8] {
    let line = text.iter().position(|byte| *byte == b'\n').map_or(text.len(), |end| end + 1);
    if text.len() - line > text.len() / 2 {
        return &text[line..];
    }
    let broken = text.iter().take(3).take_while(|byte| matches!(byte, 0x80..=0xbf)).count();
    &text[broken..]
}

/// Removes the last character if bytes of it are missing. Text that is not UTF-8 may end anywhere.
fn whole_characters(text: &[u8]) -> &[u8] {
    for (at, byte) in text.iter().enumerate().rev().take(3) {
        let length = match byte {
            0x80..=0xbf => continue,
            0xc0..=0xdf => 2,
            0xe0..=0xef => 3,
            0xf0..=0xf7 => 4,
            _ => 1,
        };
        return if at + length > text.len() { &text[..at] } else { text };
    }
    text
}

/// The beginning of an answer of `length` bytes, with a last line that says that it was cut; together at most `room`
/// bytes. `None` if that leaves nothing of the answer.
pub(crate) fn with_notice(text: &[u8], length: u64, room: usize) -> Option<Vec<u8>> {
    let notice = format!("[cut: this is the beginning of {length} bytes]\n");
    let text = beginning(text, room.checked_sub(notice.len() + 1)?);
    let end: &[u8] = if text.ends_with(b"\n") { b"" } else { b"\n" };
    (!text.is_empty()).then(|| [text, end, notice.as_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tail_starts_at_a_line_and_never_inside_a_character() {
        let rows: [(&[u8], &[u8]); 6] = [
            (b"ne\ntwo\n", b"two\n"),
            (b"a long line\n2", b"a long line\n2"),
            ("\u{3042}b".as_bytes().split_at(1).1, b"b"),
            ("\u{1f600}b".as_bytes().split_at(2).1, b"b"),
            (b"no end", b"no end"),
            (b"", b""),
        ];
        for (text, expected) in rows {
            assert_eq!(ending(text), expected, "{}", text.escape_ascii());
        }
    }

    #[test]
    fn response_is_truncated_between_lines_and_characters() {
        let rows: [(&[u8], usize, &[u8]); 11] = [
            (b"one\ntwo\n", 8, b"one\ntwo\n"),
            (b"one\n\xe3\x81", 8, b"one\n"),
            (b"one\ntwo\n", 7, b"one\n"),
            (b"1\nlong line", 9, b"1\nlong li"),
            ("añb".as_bytes(), 2, b"a"),
            ("añb".as_bytes(), 3, "añ".as_bytes()),
            ("\u{3042}\u{3042}".as_bytes(), 5, "\u{3042}".as_bytes()),
            ("1\u{1f600}".as_bytes(), 4, b"1"),
            ("1\u{1f600}2".as_bytes(), 5, "1\u{1f600}".as_bytes()),
            (b"\x80\x80\x80\x80\x80\x80", 5, b"\x80\x80\x80\x80\x80"),
            (b"abc", 0, b""),
        ];
        for (text, room, expected) in rows {
            assert_eq!(beginning(text, room), expected, "{} in {room}", text.escape_ascii());
        }
    }

    #[test]
    fn truncation_notice_fits_within_the_limit() {
        let notice = "[cut: this is the beginning of 700 bytes]\n";
        let text = "line\n".repeat(140);
        for (room, expected) in [
            (notice.len() + 12, Some(format!("line\nline\n{notice}"))),
            (notice.len() + 4, Some(format!("lin\n{notice}"))),
            (notice.len() + 1, None),
            (3, None),
        ] {
            let answer = with_notice(text.as_bytes(), 700, room);
            assert!(answer.as_ref().is_none_or(|answer| answer.len() <= room));
            assert_eq!(answer, expected.map(String::into_bytes), "{room}");
        }
    }
}
