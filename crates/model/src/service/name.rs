//! The name of a service, and the only comparison of such names.
//!
//! DNS cannot tell `web` from `Web`, so no other consumer does.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;

/// A name that keeps its spelling, and ignores case when it is compared. It wraps any owned or borrowed text.
#[derive(Clone, Copy, Debug)]
pub struct ServiceName<S = String>(pub S);

impl<S: AsRef<[u8]>> ServiceName<S> {
    /// Whether `other` names the same service.
    pub fn is(&self, other: impl AsRef<[u8]>) -> bool {
        self.0.as_ref().eq_ignore_ascii_case(other.as_ref())
    }

    /// Its value in a map by service. Of several spellings the key becomes the one that is nearest to lower case, so that
    /// all hosts show the same.
    pub fn entry<V: Default>(self, map: &mut BTreeMap<Self, V>) -> &mut V {
        let is_better = map.get_key_value(&self).is_some_and(|(key, _)| self.0.as_ref() > key.0.as_ref());
        let moved = if is_better { map.remove(&self) } else { None };
        map.entry(self).or_insert_with(|| moved.unwrap_or_default())
    }

    fn folded(&self) -> impl Iterator<Item = u8> {
        self.0.as_ref().iter().map(u8::to_ascii_lowercase)
    }
}

impl<S: AsRef<[u8]>, T: AsRef<[u8]>> PartialEq<ServiceName<T>> for ServiceName<S> {
    fn eq(&self, other: &ServiceName<T>) -> bool {
        self.is(&other.0)
    }
}

impl<S: AsRef<[u8]>> Eq for ServiceName<S> {}

impl<S: AsRef<[u8]>> PartialOrd for ServiceName<S> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<S: AsRef<[u8]>> Ord for ServiceName<S> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.folded().cmp(other.folded())
    }
}

impl<S: fmt::Display> fmt::Display for ServiceName<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_names_in_any_order_group_under_one_spelling() {
        for names in [["Web", "API", "web", "WEB"], ["web", "WEB", "API", "Web"]] {
            let mut counts = BTreeMap::<_, usize>::new();
            for name in names {
                *ServiceName(name).entry(&mut counts) += 1;
            }
            let counts: Vec<_> = counts.into_iter().map(|(name, count)| (name.0, count)).collect();
            assert_eq!(counts, [("API", 1), ("web", 3)]);
        }
    }
}
