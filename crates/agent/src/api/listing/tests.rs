use super::*;
use proptest::prelude::*;
use serde_json::{Value, json};

/// An array of values, after as many units of preparation.
#[derive(Debug)]
struct Values {
    all: Vec<Value>,
    frame: Frame,
    prepared: usize,
    encoded: usize,
}

impl List for Values {
    type Key = u8;

    const KEPT_BYTES: usize = 10_000;

    fn step(&mut self, step: &mut Step) -> bool {
        step.prepare(&mut self.prepared, self.all.len(), |_, step| step.spend(1))
            && step.json(self.frame, self.all.len(), |unit, step| {
                self.encoded += 1;
                step.spend(1);
                // It stands for an element that a filter rejects.
                if !self.all[unit].is_null() {
                    step.element(&self.all[unit]);
                }
            })
    }

    fn weight(&self) -> usize {
        self.all.len()
    }
}

fn values(all: Vec<Value>, frame: Frame) -> Values {
    Values { all, frame, prepared: 0, encoded: 0 }
}

/// About 20 MiB, which the cache cannot hold.
fn long_list() -> Values {
    values(vec![json!("x".repeat(4096)); 5000], Frame::array(false))
}

/// Ticks until all these readers have their last piece. Returns their bodies.
fn read(listings: &mut Listings<Values>, readers: Vec<Reader>) -> Vec<Vec<u8>> {
    let mut bodies = vec![Vec::new(); readers.len()];
    let mut readers: Vec<_> = readers.into_iter().map(Some).collect();
    listings.waiting.extend(0..readers.len() as u64);
    while !listings.waiting.is_empty() {
        while let Some(conn) = listings.next_turn() {
            let reader = &mut readers[conn as usize];
            let piece = listings.next(conn, reader.as_mut().expect("it reads")).expect("it is its turn");
            bodies[conn as usize].extend_from_slice(&piece.bytes);
            if piece.is_last {
                *reader = None;
            } else {
                listings.waiting.push_back(conn);
            }
        }
        assert!(listings.work < 3 * STEP_WORK && listings.pieces.bytes <= LISTING_CACHE_BYTES);
        listings.end_input(Instant::ORIGIN);
    }
    bodies
}

#[test]
fn large_snapshot_without_readers_gives_way_to_the_next() {
    let mut listings = Listings::default();
    let mut kept_after = |key, length| {
        drop(listings.open(key, [0, 0], || values(vec![Value::Null; length], Frame::array(false))));
        listings.lists.len()
    };
    assert_eq!([kept_after(0, 10), kept_after(1, 10), kept_after(2, 20_000)], [1, 2, 3]);
    assert_eq!([kept_after(3, 20_000), kept_after(4, 20_000)], [1, 1]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn list_in_steps_has_the_bytes_of_one_document(kinds in prop::collection::vec(0..4_u8, 0..900), is_pretty: bool) {
        let element = |kind: &u8| match kind {
            0 => Value::Null,
            1 => json!("two\nlines"),
            2 => json!({"a": [], "b": {"c": [1, 2]}}),
            _ => json!([{}]),
        };
        let all: Vec<Value> = kinds.iter().map(element).collect();
        let kept: Value = all.iter().filter(|value| !value.is_null()).cloned().collect();
        let expected = if is_pretty { format!("{kept:#}\n") } else { kept.to_string() };

        let mut listings = Listings::default();
        let reader = listings.open(0, [0, 0], || values(all, Frame::array(is_pretty)));
        prop_assert_eq!(String::from_utf8_lossy(&read(&mut listings, vec![reader])[0]).into_owned(), expected);
    }
}

#[test]
fn readers_of_one_list_encode_each_element_once() {
    let mut listings = Listings::default();
    let readers = (0..3).map(|_| listings.open(0, [0, 0], long_list)).collect();
    let bodies = read(&mut listings, readers);

    assert!(bodies[0].len() > 2 * LISTING_CACHE_BYTES && bodies.iter().all(|body| *body == bodies[0]));
    assert_eq!(listings.lists.values().map(|entry| entry.list.encoded).collect::<Vec<_>>(), [5000]);
}

#[test]
fn reader_that_falls_behind_still_gets_its_own_version() {
    let mut listings = Listings::default();
    let [slow, quick] = [(); 2].map(|()| listings.open(0, [0, 0], long_list));
    let expected = read(&mut listings, vec![quick]);
    let newer = listings.open(0, [1, 0], || values(Vec::new(), Frame::array(false)));
    assert_eq!(read(&mut listings, vec![newer]), [b"[]"]);

    assert!(read(&mut listings, vec![slow]) == expected, "the listing differs");
    assert_eq!(listings.lists.len(), 1, "the outdated list ends with its reader");
}

#[test]
fn only_the_first_step_runs_outside_a_turn() {
    let mut listings = Listings::default();
    let mut reader = listings.open(0, [0, 0], long_list);
    assert!(listings.next(7, &mut reader).is_some());
    listings.end_input(Instant::ORIGIN);

    assert!(listings.next(7, &mut reader).is_none());
    assert_eq!(listings.deadline(), Some(Instant::ORIGIN));
    assert_eq!(listings.next_turn(), Some(7));
    assert!(listings.next(7, &mut reader).is_some());
}

#[test]
fn lists_without_readers_are_dropped_after_two_sweeps() {
    let mut listings = Listings::default();
    let reader = listings.open(0, [0, 0], long_list);
    read(&mut listings, vec![reader]);
    drop(listings.share(|_| false, long_list));

    while let Some(due) = listings.deadline() {
        assert!(due <= Instant::ORIGIN + 2 * LISTING_SWEEP);
        listings.end_input(due);
    }
    assert!(listings.lists.is_empty() && listings.pieces.oldest_first.is_empty());
    assert_eq!([listings.weight, listings.pieces.bytes], [0, 0]);
}
