//! Filters that make text of other hosts safe for a configuration or a shell.

use super::Collection;

pub(super) fn add(to: &mut Collection<'_>) {
    to.filter("quote", |text: String| shell_word(&text));
    to.filter("word", |text: String| plain_word(&text));
}

/// One word for a shell, whatever the text holds.
pub fn shell_word(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-./:=@%+,".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// One word for files without a notation for other characters: letters, digits, `_`, `-`, `.` and `:`. The first is a
/// letter, a digit or `_`, so that it is no option.
fn plain_word(text: &str) -> String {
    let plain = |character: char| match character {
        'a'..='z' | 'A'..='Z' | '0'..='9' | '_' | '-' | '.' | ':' => character,
        _ => '_',
    };
    let word: String = text.chars().map(plain).collect();
    let is_free = word.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_');
    if is_free { word } else { format!("_{word}") }
}
