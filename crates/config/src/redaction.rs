//! Removes the keys and tokens of a configuration from text that may quote them, such as an error or a generated file.

use super::lint::walk;
use super::listing::leaves::{self, HIDDEN};
use super::raw::{File, Slot};
use villein_core::text::Text;

/// Shorter values protect nothing, and would match inside ordinary words.
const SHORTEST: usize = 4;

#[derive(Default)]
pub struct Redactor {
    /// The longest first, because one may contain another.
    secrets: Vec<String>,
}

impl Redactor {
    /// Adds the secrets of these settings.
    pub fn learn(&mut self, config: &File) {
        walk(&mut config.clone(), "", &mut |_, slot| {
            if let Slot::Secret(Some(secret)) = slot
                && secret.reveal().len() >= SHORTEST
            {
                self.secrets.push(String::from_utf8_lossy(secret.reveal()).into_owned());
            }
        });
        self.secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    }

    /// Also hides join tokens and the passwords in URLs. Text without a secret keeps its bytes.
    pub fn redact(&self, text: &mut Text) {
        let original = String::from_utf8_lossy(text);
        // The patterns are those of a command line, so none may reach into the next line.
        let lines: Vec<String> = original.split('\n').map(leaves::without_credentials).collect();
        let mut redacted = lines.join("\n");
        for secret in &self.secrets {
            redacted = redacted.replace(secret, HIDDEN);
        }
        if redacted != original {
            *text = redacted.into();
        }
    }
}

impl std::fmt::Debug for Redactor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Redactor({} secrets)", self.secrets.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decoder::decode;

    #[test]
    fn tokens_are_hidden_and_other_text_keeps_its_bytes() {
        let json = br#"{"rpc_auth": "sesame", "kv_tokens": [{"token": "sesame-street", "prefix": "a/"}]}"#;
        let mut redactor = Redactor::default();
        redactor.learn(&decode(json).expect("it is valid").file);

        let mut quoted = Text::from("a sesame-street, b sesame");
        redactor.redact(&mut quoted);
        assert_eq!(quoted, "a (hidden), b (hidden)");

        let mut binary = Text::from(&b"\xff server a\n"[..]);
        redactor.redact(&mut binary);
        assert_eq!(&*binary, b"\xff server a\n");
    }
}
