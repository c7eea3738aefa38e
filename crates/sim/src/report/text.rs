//! Layout of text in lines of a bounded width, counted in terminal columns.

use unicode_width::UnicodeWidthStr;

/// Number of columns that `text` takes.
pub(super) fn width(text: &str) -> usize {
    text.width()
}

/// Fills `text` with spaces up to `columns`, on the left if `to_the_right`.
pub(super) fn padded(text: &str, columns: usize, to_the_right: bool) -> String {
    let space = " ".repeat(columns.saturating_sub(width(text)));
    if to_the_right { space + text } else { text.to_owned() + &space }
}

/// Wraps `text` into lines of at most `columns`. A longer word has a line of its own.
pub(super) fn wrapped(text: &str, columns: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split_whitespace() {
        let line = lines.last_mut().expect("there is always a line");
        if line.is_empty() {
            line.push_str(word);
        } else if width(line) + 1 + width(word) <= columns {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines
}

/// Writes `text` after `mark`, and aligns its later lines with the first word.
pub(super) fn hanging(mark: &str, text: &str, columns: usize) -> String {
    let indent = width(mark);
    let lines = wrapped(text, columns.saturating_sub(indent));
    mark.to_owned() + &lines.join(&format!("\n{}", " ".repeat(indent)))
}

/// Joins lines.
pub(super) fn lines(lines: impl Iterator<Item = String>) -> String {
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_wrap_at_width() {
        assert_eq!(wrapped("one two  three", 7), ["one two", "three"]);
        assert_eq!(wrapped("東京 東京", 8), ["東京", "東京"]);
        assert_eq!(wrapped("endless a", 3), ["endless", "a"]);
        assert_eq!(hanging("* ", "one two three", 9), "* one two\n  three");
    }
}
