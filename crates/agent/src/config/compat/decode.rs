//! Decodes a configuration file into a frozen [`File`]. Later keys are checked, and then dropped, unless that would be unsafe.

pub use crate::config::decoder::Problem;
pub use crate::text::suggest::nearest;

use super::table::File;
use crate::config::decoder::{self, Lines};
use std::fmt;

/// Settings of a file, with warnings about its text.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decoded {
    /// The settings.
    pub file: File,
    /// Errors that fail `validate`: repeated keys, text that is not UTF-8. The agent starts and logs a warning.
    pub mistakes: Vec<Problem>,
    /// Suspicious values that may be intended: the agent and `validate` only warn about them.
    pub warnings: Vec<Problem>,
    /// Line of the text that follows the JSON value. From release 0.1.0; `mistakes` reports it too.
    #[doc(hidden)]
    pub rest: Option<usize>,
    /// Keys that are repeated further down. From release 0.1.0; `mistakes` reports them too.
    #[doc(hidden)]
    pub repeated: Vec<Problem>,
    lines: Lines,
}

impl Decoded {
    /// Line of a key, or of an element such as `tags[a]`. If the element has no line of its own, the line of the whole
    /// value.
    pub fn line(&self, name: &str) -> Option<usize> {
        decoder::line_of(&self.lines, name)
    }

    fn of(decoder::Decoded { file, mistakes, warnings, rest, repeated, lines }: decoder::Decoded) -> Decoded {
        Decoded { file: File::from(&file), mistakes, warnings, rest, repeated, lines }
    }

    pub(super) fn into_raw(self) -> decoder::Decoded {
        let Decoded { file, mistakes, warnings, rest, repeated, lines } = self;
        decoder::Decoded { file: (&file).into(), mistakes, warnings, rest, repeated, lines }
    }
}

/// Reason why a file cannot be used.
#[derive(Clone, Debug, PartialEq)]
pub struct DecodeError {
    /// Message in Serf's wording.
    text: String,
    /// All mistakes.
    pub problems: Vec<Problem>,
    /// The valid part of the file.
    pub understood: Box<Decoded>,
}

impl DecodeError {
    /// Message for the operator about the file at this path.
    pub fn in_file(&self, path: &str) -> String {
        decoder::error_in_file(&self.text, &self.problems, path)
    }
}

/// Serf's message, without the path and the remedies that [`DecodeError::in_file`] adds.
impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for DecodeError {}

/// Decodes a file.
pub fn decode(bytes: &[u8]) -> Result<Decoded, DecodeError> {
    let decoded = decoder::decode(bytes).map_err(|decoder::DecodeError { text, problems, understood }| {
        DecodeError { text, problems, understood: Box::new(Decoded::of(*understood)) }
    })?;
    let key = if !decoded.file.exec_authorized_keys.is_empty() {
        "exec.authorized_keys"
    } else if decoded.file.exec_require_signature == Some(true) {
        "exec.require_signature"
    } else {
        return Ok(Decoded::of(decoded));
    };
    // Without this setting, the allowlist of this or another file would admit unsigned requests.
    let (key, understood) = (key.to_owned(), Box::new(Decoded::of(decoded)));
    let reason = "is not supported, because this program cannot verify signatures".to_owned();
    let text = format!("'{key}' {reason}");
    let problem = Problem { line: understood.line(&key), key, reason, remedy: String::new() };
    Err(DecodeError { text, problems: vec![problem], understood })
}
