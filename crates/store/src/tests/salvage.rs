//! What `kv export -log` finds in a file.

use super::*;
use crate::file::salvage;

/// The snapshot has the key `k0`, and each of three uncommitted batches one more. Also returns the end of each record.
fn file_with_keys(salt: u64) -> (Vec<u8>, Vec<usize>) {
    let (mut cursor, mut log) = (Cursor::default(), Log::default());
    log.install(state());
    let (mut file, mut ends) = (Vec::new(), Vec::new());
    for number in 0..4 {
        let index = log.position().index + 1;
        let change = kv::Change::Transaction(vec![kv::Op::new(kv::Verb::Set, format!("k{number}").into())]);
        let command =
            Command::Write(Ticket { run: 1, number }, kv::Write { floor: 0, after: index - 1, change });
        log.append(vec![Entry { index, term: 1, command }]);
        if number == 0 {
            log.hard_state.commit = index;
            log.apply(index);
        }
        file.extend(written(if number == 0 {
            cursor.rewrite(&header(), &log, salt)
        } else {
            cursor.append(&log, index)
        }));
        ends.push(file.len());
    }
    (file, ends)
}

#[test]
fn damage_costs_only_what_follows_it_and_is_reported() {
    let rng = &mut Rng::new([3; 32]);
    let (file, ends) = file_with_keys(rng.u64());
    let whole = salvage(&file).unwrap();
    assert_eq!((whole.keys.len(), whole.is_first_intact, whole.lost_from), (4, true, None));
    for at in 0..ends[2] {
        let mut flipped = file.clone();
        flipped[at] ^= 1 << rng.below(8);
        let intact_records = ends.iter().filter(|end| **end <= at).count();
        match salvage(&flipped) {
            Ok(found) if intact_records > 0 => {
                assert_eq!(
                    (found.keys.len(), found.lost_from),
                    (intact_records, Some(ends[intact_records - 1])),
                    "{at}"
                );
            }
            Ok(found) => assert!(!found.is_first_intact, "{at}"),
            Err(why) => assert_eq!((why, intact_records), (Unreadable::Damaged, 0), "{at}"),
        }
    }
}

#[test]
fn flipped_bit_in_a_key_of_the_snapshot_keeps_the_others() {
    let (mut file, _) = file_with_keys(1);
    let at = file.windows(2).position(|bytes| bytes == b"k0").unwrap();
    file[at] ^= 1;
    let found = salvage(&file).unwrap();
    assert_eq!(found.keys.keys().map(ToString::to_string).collect::<Vec<_>>(), ["j0", "k1", "k2", "k3"]);
    assert!(!found.is_first_intact);
}
