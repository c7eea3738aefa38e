//! Finds the known word that is closest to a mistyped one.

/// Most typing errors between a key and the known key that a message suggests.
const TYPING_ERRORS: usize = 2;

/// Folds the case of a key: keys that differ only in case become equal.
pub(crate) fn fold(key: &str) -> String {
    key.to_uppercase().to_lowercase()
}

/// The known key that is most similar to a misspelled one, if any is similar enough.
pub fn nearest<'a>(key: &str, names: &[&'a str]) -> Option<&'a str> {
    let typed: Vec<char> = fold(key).chars().collect();
    let near = names.iter().map(|name| (distance(&typed, name), *name));
    near.filter(|&(distance, _)| distance <= TYPING_ERRORS && distance < typed.len())
        .min()
        .map(|(_, name)| name)
}

/// Whether two different names are so similar that one is probably a typing error. This is stricter than [`nearest`], because
/// it raises a warning, and most short names are within two edits of each other.
pub(crate) fn is_typing_error(name: &str, other: &str) -> bool {
    let allowed = match name.len().max(other.len()) {
        ..3 => 0,
        3..8 => 1,
        _ => TYPING_ERRORS,
    };
    if name.len().abs_diff(other.len()) > allowed {
        return false;
    }

    let (typed, other): (Vec<char>, String) = (fold(name).chars().collect(), fold(other));
    let is_swapped_at = |at: usize| {
        let mut swapped = typed.clone();
        swapped.swap(at - 1, at);
        swapped.into_iter().eq(other.chars())
    };
    match distance(&typed, &other) {
        0 => false,
        2 if allowed < 2 => (1..typed.len()).any(is_swapped_at),
        edits => edits <= allowed,
    }
}

/// Edit distance: the number of characters to insert, delete or change.
fn distance(from: &[char], to: &str) -> usize {
    // A much longer text is never similar, and comparing it would only take time.
    if from.len() > to.len() + TYPING_ERRORS {
        return usize::MAX;
    }
    let mut row: Vec<usize> = (0..=from.len()).collect();
    for (index, character) in to.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = index + 1;
        for at in 1..row.len() {
            let changed = diagonal + usize::from(from[at - 1] != character);
            diagonal = row[at];
            row[at] = changed.min(row[at] + 1).min(row[at - 1] + 1);
        }
    }
    row[from.len()]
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
