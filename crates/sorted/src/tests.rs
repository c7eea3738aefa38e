//! Compares everything with its counterpart in the standard library.

use crate::map::{CHUNK_MAX, MERGED_MAX};
use crate::{SortedMap, SortedSet, StableSort};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::{Bound, Range};

/// Enough keys for a dozen chunks.
const KEYS: Range<u16> = 0..600;

#[derive(Clone, Debug)]
enum Operation {
    Insert(Vec<u16>),
    Count(Range<u16>),
    Remove(Range<u16>),
    KeepEvery(u16),
    Take(Range<u16>),
    PopBothEnds(u8),
}

fn span() -> impl Strategy<Value = Range<u16>> {
    (KEYS, 1..200_u16).prop_map(|(start, len)| start..start + len)
}

fn operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        vec(KEYS, 0..400).prop_map(Operation::Insert),
        span().prop_map(Operation::Count),
        span().prop_map(Operation::Remove),
        (1..9_u16).prop_map(Operation::KeepEvery),
        span().prop_map(Operation::Take),
        (0..70_u8).prop_map(Operation::PopBothEnds),
    ]
}

fn apply(operation: Operation, map: &mut SortedMap<u16, u16>, model: &mut BTreeMap<u16, u16>) {
    match operation {
        Operation::Insert(keys) => {
            for (key, value) in keys.into_iter().zip(0..) {
                assert_eq!(map.insert(key, value), model.insert(key, value));
            }
        }
        Operation::Count(keys) => {
            for key in keys {
                let count = map.entry(key).and_modify(|count| *count += 1).or_insert(key);
                assert_eq!(count, model.entry(key).and_modify(|count| *count += 1).or_insert(key));
            }
        }
        Operation::Remove(keys) => {
            for key in keys {
                assert_eq!(map.get(&key), model.get(&key));
                assert_eq!(map.remove(&key), model.remove(&key));
                assert_balanced(map);
            }
        }
        Operation::KeepEvery(step) => {
            // The values show whether each entry was visited exactly once.
            let keep = |key: &u16, value: &mut u16| {
                *value += 1;
                key.is_multiple_of(step)
            };
            map.retain(keep);
            model.retain(keep);
        }
        Operation::Take(keys) => {
            let expected: Vec<_> = model.extract_if(.., |key, _| keys.contains(key)).collect();
            assert_eq!(map.take_if(|key, _| keys.contains(key)), expected);
        }
        Operation::PopBothEnds(times) => {
            for _ in 0..times {
                assert_eq!([map.pop_first(), map.pop_last()], [model.pop_first(), model.pop_last()]);
            }
        }
    }
}

fn assert_balanced(map: &SortedMap<u16, u16>) {
    let sizes: Vec<usize> = map.chunks.iter().map(Vec::len).collect();
    assert!(sizes == [0] || sizes.iter().all(|size| (1..=CHUNK_MAX).contains(size)), "{sizes:?}");
    assert!(sizes.windows(2).all(|pair| pair[0] + pair[1] > MERGED_MAX), "{sizes:?}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn map_after_any_operations_equals_a_b_tree(operations in vec(operation(), 0..20)) {
        let (mut map, mut model) = (SortedMap::new(), BTreeMap::new());
        for operation in operations {
            apply(operation, &mut map, &mut model);
            assert_balanced(&map);
            prop_assert_eq!(map.iter().len(), model.len());
            prop_assert!(map.iter().eq(&model) && map.keys().rev().eq(model.keys().rev()));
            prop_assert!(map.values_mut().eq(model.values_mut()));
        }
        prop_assert!(map.into_iter().eq(model));
    }

    #[test]
    fn range_with_any_bounds_equals_that_of_a_b_tree(items in vec(KEYS, 0..400), span in span()) {
        let set: SortedSet<u16> = items.iter().copied().collect();
        let model = BTreeSet::from_iter(items);
        let bounds = |key| [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded];
        for start in bounds(span.start) {
            for end in bounds(span.end) {
                prop_assert!(set.range((start, end)).eq(model.range((start, end))));
                prop_assert!(set.range((start, end)).rev().eq(model.range((start, end)).rev()));
            }
        }
    }

    #[test]
    fn sets_compare_like_b_trees(items in [vec(0..4_u8, 0..4), vec(0..4_u8, 0..4)]) {
        let [one, other] = items.clone().map(SortedSet::from_iter);
        let [model, other_model] = items.map(BTreeSet::from_iter);
        prop_assert_eq!(one.cmp(&other), model.cmp(&other_model));
        prop_assert_eq!(one == other, model == other_model);
        prop_assert_eq!(one.is_subset(&other), model.is_subset(&other_model));
        prop_assert!(one.difference(&other).eq(model.difference(&other_model)));
        prop_assert!(one.union(&other).eq(model.union(&other_model)));
        prop_assert!(one.symmetric_difference(&other).eq(model.symmetric_difference(&other_model)));
    }

    #[test]
    fn encodings_are_those_of_b_trees(entries in vec((KEYS, vec(KEYS, 0..4)), 0..100)) {
        // A list of pairs has the bytes of a map, but its keys are unordered and may repeat.
        let bytes = postcard::to_stdvec(&entries)?;
        let map: SortedMap<u16, SortedSet<u16>> = postcard::from_bytes(&bytes)?;
        let model: BTreeMap<u16, BTreeSet<u16>> = postcard::from_bytes(&bytes)?;

        prop_assert_eq!(postcard::to_stdvec(&map)?, postcard::to_stdvec(&model)?);
        prop_assert_eq!(serde_json::to_string(&map)?, serde_json::to_string(&model)?);
        prop_assert_eq!(format!("{map:?}"), format!("{model:?}"));
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        prop_assert_eq!(hasher.hash_one(&map), hasher.hash_one(&model));
    }

    #[test]
    fn sorting_keeps_the_order_of_equal_items(mut items in vec((0..9_u8, KEYS), 0..100)) {
        let (mut by_key, mut by_comparison) = (items.clone(), items.clone());
        by_key.stable_sort_by_key(|item| item.0);
        by_comparison.stable_sort_by(|one, other| one.0.cmp(&other.0));

        items.sort_by_key(|item| item.0);
        prop_assert_eq!([&by_key, &by_comparison], [&items, &items]);
    }
}

/// Equal to every other, like the spellings of a service's name.
#[derive(Clone, Copy, Eq)]
struct Spelling(&'static str);

impl PartialEq for Spelling {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl PartialOrd for Spelling {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Spelling {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

#[test]
fn equal_keys_keep_the_spelling_that_a_b_tree_keeps() {
    let spellings = [Spelling("web"), Spelling("Web")];
    let (mut set, mut model) = (SortedSet::from_iter(spellings), BTreeSet::from_iter(spellings));
    set.extend([Spelling("WEB")]);
    model.extend([Spelling("WEB")]);
    assert_eq!(set.first().map(|kept| kept.0), model.first().map(|kept| kept.0));
}
