//! Wraps a paragraph of a report for a terminal.
//!
//! Invariant: a command in single quotes is never broken, so that it can be copied.

use unicode_width::UnicodeWidthStr;

/// What sets the further lines of a paragraph apart from the next paragraph.
const HANGING: &str = "    ";

/// The lines of a paragraph, each with the indent and a newline. Only a single word or command may exceed `width`.
pub(crate) fn wrap(paragraph: &str, indent: &str, width: usize) -> String {
    let (first, mut rest) = split_word(paragraph);
    let mut text = format!("{indent}{first}");
    let mut used = indent.len() + columns(first);

    while let Some(words) = rest {
        let word;
        (word, rest) = split_word(words);
        if used + 1 + columns(word) > width {
            text.extend(["\n", indent, HANGING]);
            used = indent.len() + HANGING.len();
        } else {
            text.push(' ');
            used += 1;
        }
        text.push_str(word);
        used += columns(word);
    }
    text + "\n"
}

/// The first word or quoted command, and what follows its space.
fn split_word(text: &str) -> (&str, Option<&str>) {
    let quoted = text.trim_start_matches('(').strip_prefix('\'').and_then(|command| command.split_once('\''));
    let start = quoted.map_or(0, |(_, after)| text.len() - after.len());
    match text[start..].find(' ') {
        Some(at) => (&text[..start + at], Some(&text[start + at + 1..])),
        None => (text, None),
    }
}

/// The width without the sequences that set colours.
fn columns(word: &str) -> usize {
    let mut parts = word.split('\x1b');
    let first = parts.next().map_or(0, UnicodeWidthStr::width);
    first + parts.map(|part| part.split_once('m').map_or(0, |(_, text)| text.width())).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_paragraph_breaks_between_words_and_commands() {
        let paragraph =
            "\x1b[33mweb1\x1b[0m: the host's 東京 fails; run 'villein reload -force -dry-run', or 'not";
        let expected = "  \x1b[33mweb1\x1b[0m: the host's
      東京 fails;
      run
      'villein reload -force -dry-run',
      or 'not
";
        assert_eq!(wrap(paragraph, "  ", 18), expected);
    }

    #[test]
    fn paragraph_that_fits_is_unchanged() {
        for paragraph in ["", " a  b ", "it's 'a b' ('c d')"] {
            assert_eq!(wrap(paragraph, "", usize::MAX), format!("{paragraph}\n"));
        }
    }
}
