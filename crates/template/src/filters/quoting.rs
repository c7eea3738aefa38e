//! Filters that make text of other hosts safe for a configuration or a shell.

use super::Collection;
use crate::containers::locked;
use crate::run::Run;
use minijinja::State;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn add(to: &mut Collection<'_>) {
    to.filter("quote", |text: String| shell_word(&text));
    to.filter("word", |state: &State, text: String| locked(&Run::of(state).words).of(text));
}

/// The words of one render. Different texts never get the same one, because a service may refuse a file with equal names.
#[derive(Debug, Default)]
pub(crate) struct Words {
    by_text: BTreeMap<String, String>,
    taken: BTreeSet<String>,
}

impl Words {
    fn of(&mut self, text: String) -> String {
        if let Some(word) = self.by_text.get(&text) {
            return word.clone();
        }

        let plain = plain_word(&text);
        // Numbers begin above all earlier ones, so that many equal words do not take quadratic time.
        let numbered = (self.taken.len() + 1..).map(|number| format!("{plain}_{number}"));
        let word = std::iter::once(plain.clone())
            .chain(numbered)
            .find(|word| !self.taken.contains(word))
            .expect("numbers do not end");
        self.taken.insert(word.clone());
        self.by_text.insert(text, word.clone());
        word
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_texts_get_different_words_and_equal_ones_the_same() {
        let mut words = Words::default();
        let all = ["web 1", "web/1", "web 1", "web_1_2", "db"].map(|text| words.of(text.to_owned()));
        assert_eq!(all, ["web_1", "web_1_2", "web_1", "web_1_2_3", "db"]);
    }
}
