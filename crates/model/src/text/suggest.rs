//! Finds the known word that is closest to a mistyped one.

use strsim::{levenshtein, osa_distance};

/// Most typing errors between a key and the known key that a message suggests.
const TYPING_ERRORS: usize = 2;

/// Folds the case of a key: keys that differ only in case become equal.
pub fn fold(key: &str) -> String {
    key.to_uppercase().to_lowercase()
}

/// The known key that is most similar to a misspelled one, if any is similar enough.
pub fn nearest<'a>(key: &str, names: &[&'a str]) -> Option<&'a str> {
    let typed = fold(key);
    let length = typed.chars().count();

    // A much longer text is never similar, and comparing it would only take time.
    let comparable = names.iter().filter(|name| length <= name.len() + TYPING_ERRORS);
    let near = comparable.map(|name| (levenshtein(&typed, name), *name));
    near.filter(|&(edits, _)| edits <= TYPING_ERRORS && edits < length).min().map(|(_, name)| name)
}

/// Whether two different names are so similar that one is probably a typing error. This is stricter than [`nearest`], because
/// it raises a warning, and most short names are within two edits of each other.
pub fn is_typing_error(name: &str, other: &str) -> bool {
    let allowed = match name.len().max(other.len()) {
        ..3 => 0,
        3..8 => 1,
        _ => TYPING_ERRORS,
    };
    if name.len().abs_diff(other.len()) > allowed {
        return false;
    }

    let (name, other) = (fold(name), fold(other));
    match levenshtein(&name, &other) {
        0 => false,
        // Two swapped neighbours are a typing error even in the shortest name.
        2 if allowed < 2 => osa_distance(&name, &other) == 1,
        edits => edits <= allowed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typing_error_is_one_slip_or_two_in_a_long_name() {
        for (name, other) in
            [("wbe", "web"), ("we", "Web"), ("webs", "web"), ("bd", "db"), ("wrdpres", "wordpress")]
        {
            assert!(is_typing_error(name, other), "{name}");
        }
        for (name, other) in
            [("web", "WEB"), ("db", "lb"), ("www", "web"), ("cache", "apache"), ("web", "web-api")]
        {
            assert!(!is_typing_error(name, other), "{name}");
        }
    }
}
