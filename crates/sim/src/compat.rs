//! Adapters for programs written against earlier releases. The workspace does not use them.

use crate::digest::Digest;
use std::fmt;

/// Adds text to a digest, as in releases 0.1.0 and 0.2.0.
#[doc(hidden)]
impl fmt::Write for Digest {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.bytes(text.as_bytes());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Write as _;

    #[test]
    fn text_digest_matches_0_2_0() {
        let mut digest = Digest::default();
        digest.write_str("deploy 1.4.2").expect("a digest accepts any text");
        assert_eq!(digest.to_string(), "8413d4f6ae97e0b2");
    }
}
