//! Names and plain replacements of characters that look like others, or that are invisible.
//!
//! Web pages, word processors and input methods write typographic quotes, long dashes, full-width forms and special
//! spaces, which programs do not accept as the plain ones. Code that must refuse such a character gets its name here.
//! Invariant: no name contains an invisible character.

use std::fmt::Write as _;

/// The name of a character in messages: `“ (U+201C)`, `no-break space (U+00A0)`, `space`, `x`.
pub fn named(character: char) -> String {
    let mut name = match blank_name(character) {
        Some(name) => name.to_owned(),
        None => character.to_string(),
    };
    if !character.is_ascii() {
        write!(name, " (U+{:04X})", u32::from(character)).expect("writing to a String cannot fail");
    }
    name
}

/// Advice for a character that stands where only a plain one is allowed: `write " instead of “ (U+201C)`.
pub fn remedy(character: char) -> Option<String> {
    if character.is_ascii() {
        return None;
    }
    let named = named(character);
    match plain(character) {
        Some(' ') => Some(format!("write a plain space instead of the {named}")),
        Some(meant) => Some(format!("write {meant} instead of {named}")),
        None if is_blank(character) => Some(format!("delete the {named}")),
        None => None,
    }
}

/// The ASCII character that was probably meant, if it is another one.
pub fn plain(character: char) -> Option<char> {
    Some(match character {
        '“' | '”' | '„' | '‟' | '″' | '«' | '»' | '「' | '」' => '"',
        '‘' | '’' | '‚' | '‛' | '′' => '\'',
        '\u{2010}'..='\u{2015}' | '\u{2212}' | '\u{fe58}' | '\u{fe63}' => '-',
        '、' => ',',
        '。' => '.',
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(character) - 0xfee0)?,
        _ if !character.is_ascii() && character.is_whitespace() => ' ',
        _ => return None,
    })
}

/// Whether the character is white space or invisible.
pub fn is_blank(character: char) -> bool {
    blank_name(character).is_some()
}

/// Removes white space and invisible characters at both ends.
pub fn trimmed(text: &str) -> &str {
    text.trim_matches(is_blank)
}

/// The name of a character that is white space or invisible.
fn blank_name(character: char) -> Option<&'static str> {
    Some(match character {
        ' ' => "space",
        '\t' => "tab",
        '\n' => "line break",
        '\r' => "carriage return",
        '\u{a0}' | '\u{202f}' => "no-break space",
        '\u{3000}' => "ideographic space",
        '\u{feff}' => "byte-order mark",
        '\u{200b}' => "zero-width space",
        '\u{ad}' => "soft hyphen",
        '\u{200c}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' => "invisible character",
        _ if character.is_whitespace() => "white space",
        _ if character.is_control() => "control character",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_have_names() {
        let cases = [
            ('x', "x"),
            ('“', "“ (U+201C)"),
            ('：', "： (U+FF1A)"),
            ('\u{a0}', "no-break space (U+00A0)"),
            ('\u{feff}', "byte-order mark (U+FEFF)"),
            ('\u{85}', "white space (U+0085)"),
            ('\u{9b}', "control character (U+009B)"),
            ('\t', "tab"),
        ];
        for (character, name) in cases {
            assert_eq!(named(character), name);
        }
    }

    #[test]
    fn lookalike_characters_get_a_remedy() {
        let cases = [
            ('“', Some("write \" instead of “ (U+201C)")),
            ('–', Some("write - instead of – (U+2013)")),
            ('：', Some("write : instead of ： (U+FF1A)")),
            ('５', Some("write 5 instead of ５ (U+FF15)")),
            ('\u{a0}', Some("write a plain space instead of the no-break space (U+00A0)")),
            ('\u{200b}', Some("delete the zero-width space (U+200B)")),
            ('é', None),
            (' ', None),
        ];
        for (character, expected) in cases {
            assert_eq!(remedy(character).as_deref(), expected, "{character}");
        }
    }

    #[test]
    fn invisible_characters_are_trimmed() {
        assert_eq!(trimmed("\u{feff} \t\u{3000}a b\u{200b}\r\n"), "a b");
        assert_eq!(trimmed("\u{a0}"), "");
    }
}
