//! The DNS domain under which members have their names.
//!
//! Invariant: two labels of maximum length fit in front of it, so every member name and tag name is a valid DNS name.

use std::fmt;

/// Longest domain: a name has 253 characters at most (RFC 1035), and two labels with their dots take 128 of them.
const LONGEST: usize = 125;

/// Longest label of a DNS name.
pub const LABEL: usize = 63;

/// A domain, in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Domain(Vec<Box<[u8]>>);

impl Domain {
    /// Reads a domain, with or without a dot at its end. `Err` says what is wrong with it.
    pub fn parse(text: &str) -> Result<Domain, String> {
        let text = text.trim();
        let plain = text.strip_suffix('.').unwrap_or(text).to_lowercase();
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        let is_label = |label: &str| is_label(label.as_bytes()) && label.bytes().all(is_plain);
        if !plain.split('.').all(is_label) {
            return Err(format!(
                "'{}' is not a valid domain: use letters, digits and '-' separated by dots, such as cluster.internal",
                text.escape_debug()
            ));
        }
        if plain.len() > LONGEST {
            return Err(format!(
                "the domain is too long: {} characters, the limit is {LONGEST}",
                plain.len()
            ));
        }
        Ok(Domain(plain.split('.').map(|label| label.as_bytes().into()).collect()))
    }

    /// Labels of the domain, the first one first.
    pub fn labels(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(|label| &**label)
    }
}

/// Shows the domain without a dot at its end.
impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels: Vec<_> = self.labels().map(String::from_utf8_lossy).collect();
        f.write_str(&labels.join("."))
    }
}

/// Whether these bytes can be one part of a name.
pub fn is_label(bytes: &[u8]) -> bool {
    (1..=LABEL).contains(&bytes.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domain_syntax_is_validated() {
        for (text, labels) in [
            ("cluster.internal", Some(2)),
            (" Cluster.Internal. ", Some(2)),
            ("lan", Some(1)),
            ("", None),
            (".", None),
            ("a..b", None),
            ("a b", None),
            ("täst", None),
        ] {
            let parsed = Domain::parse(text).ok();
            assert_eq!(parsed.as_ref().map(|domain| domain.labels().count()), labels, "{text:?}");
            let shown = parsed.map_or_else(String::new, |domain| domain.to_string());
            assert!(shown.is_empty() || text.to_lowercase().contains(&shown), "{shown}");
        }
        let long = |labels: usize| vec!["a".repeat(24); labels].join(".");
        assert!(Domain::parse(&long(5)).is_ok());
        assert!(Domain::parse(&long(6)).is_err_and(|why| why.contains("149 characters")));
    }
}
