//! The explanation of a code in plain text, for `villein help CODE` and the web UI.

use super::Code;

/// What a problem's code means. Commands and settings are in backticks.
#[derive(Debug)]
pub struct Description {
    /// The code itself.
    pub code: &'static str,
    /// A paragraph, which may name pages of the manual by their paths.
    pub meaning: String,
    /// The usual severity, and then the others that the problem can have.
    pub severities: Vec<&'static str>,
    /// The codes of the problems that this one can follow from.
    pub causes: Vec<&'static str>,
    /// One for each case, with placeholders in capitals.
    pub remedies: Vec<String>,
}

/// The codes of all problems.
pub fn codes() -> Vec<&'static str> {
    Code::all().map(|code| code.row().code).collect()
}

/// `None` if no problem has this code.
pub fn describe(code: &str) -> Option<Description> {
    let row = Code::parse(code)?.row();
    Some(Description {
        code: row.code,
        meaning: without_links(row.meaning.trim()),
        severities: row.severities.iter().map(|severity| severity.name()).collect(),
        causes: row.causes.iter().map(|cause| cause.code().row().code).collect(),
        remedies: row.remedies.iter().map(|remedy| with_backticks(remedy)).collect(),
    })
}

/// Replaces each link of the reference page by its text and the path of its page.
fn without_links(mut markdown: &str) -> String {
    let mut text = String::new();
    while let Some((before, rest)) = markdown.split_once("](")
        && let Some((before, label)) = before.rsplit_once('[')
        && let Some((target, rest)) = rest.split_once(')')
    {
        text.extend([before, label]);
        let page = target.split('#').next().unwrap_or_default();
        if let Some(page) = page.strip_prefix("../") {
            text.extend([" (docs/", page, ")"]);
        } else if !page.is_empty() {
            text.extend([" (docs/reference/", page, ")"]);
        }
        markdown = rest;
    }
    text + markdown
}

/// A remedy with its commands as code, and its placeholders in capitals.
fn with_backticks(template: &str) -> String {
    let mut text = String::new();
    let mut is_command = false;
    let mut is_placeholder = false;
    for character in template.chars() {
        match character {
            '{' | '}' => is_placeholder = character == '{',
            // Outside a command, a quote after a letter is an apostrophe.
            '\'' if is_command || !text.ends_with(char::is_alphanumeric) => {
                is_command = !is_command;
                text.push('`');
            }
            _ if is_placeholder => text.push(character.to_ascii_uppercase()),
            _ => text.push(character),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_become_paths_from_the_root_of_the_manual() {
        assert_eq!(
            without_links("[a](../guides/tls.md#expiry), [b](store.md) and [c](#host-failed) in `[]`."),
            "a (docs/guides/tls.md), b (docs/reference/store.md) and c in `[]`."
        );
    }

    #[test]
    fn every_code_is_described_without_links() {
        for code in codes() {
            let description = describe(code).expect("the code is known");
            assert!(
                !description.meaning.is_empty() && !description.meaning.contains("]("),
                "{description:?}"
            );
        }
        assert!(describe("host").is_none());
    }
}
