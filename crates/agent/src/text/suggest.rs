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
