//! Names as DNS messages have them: each label behind its length (RFC 1035 3.1), here without the root's zero at the end.
//!
//! A name from a question is a key of the index as it is, apart from its case. No length is the code of a letter, so the
//! case of a whole name can be changed or ignored at once.

use villein_model::domain::is_label;

/// Longest name.
pub(super) const LONGEST: usize = 254;

/// The name with these labels, in lower case; `None` if DNS cannot carry it.
pub(super) fn of<'a>(labels: impl IntoIterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
    let mut name = Vec::with_capacity(32);
    for label in labels {
        if !is_label(label) || name.len() + 1 + label.len() > LONGEST {
            return None;
        }
        name.push(label.len() as u8);
        name.extend_from_slice(label);
    }
    name.make_ascii_lowercase();
    Some(name)
}

/// The parts of a text between its dots.
pub(super) fn dotted(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| *byte == b'.')
}

/// The first label of a name, and the name of its parent.
pub(super) fn split(name: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = name.split_first()?;
    rest.split_at_checked(usize::from(*length))
}

pub(super) fn labels(mut name: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (label, parent) = split(name)?;
        name = parent;
        Some(label)
    })
}

/// The labels of a name that precede a domain; `None` if the name is not in the domain.
pub(super) fn strip<'a>(name: &'a [u8], domain: &[u8]) -> Option<&'a [u8]> {
    let mut rest = name;
    while rest.len() > domain.len() {
        rest = split(rest)?.1;
    }
    // Most names match exactly, which is much cheaper to find out.
    (rest == domain || rest.eq_ignore_ascii_case(domain)).then(|| &name[..name.len() - rest.len()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domain_matches_only_at_a_label_boundary() {
        assert_eq!(strip(b"\x03web\x03LAN", b"\x03lan"), Some(&b"\x03web"[..]));
        assert_eq!(strip(b"\x03lan", b"\x03lan"), Some(&b""[..]));
        assert_eq!(strip(b"\x07web\x03lan", b"\x03lan"), None);
        assert_eq!(strip(b"", b"\x03lan"), None);
    }
}
