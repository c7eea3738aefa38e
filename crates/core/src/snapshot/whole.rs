//! All that a snapshot file says: [`Restored`], which a plain node needs, and the records of its application.

use std::collections::{BTreeMap, BTreeSet};

use super::owner::Owner;
use super::standing::Standing;
use super::{Anomalies, Delivered, Known, Line, Record, Restored, lines};
use crate::limits::FORMER_MEMBERS;
use crate::note::Note;
use crate::text::Text;
use crate::wire::message::{Offer, UserEvent};

/// Contents of a snapshot file.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// What a plain node needs.
    pub restored: Restored,
    /// What the application has concluded from silence.
    pub standing: Standing,
    /// The application's texts about its generated files. Each was recorded after the changes of members that its file shows.
    pub file_stamps: BTreeMap<u64, Text>,
    pub(crate) delivered: Delivered,
    /// The owner according to the file, and the node that starts with it.
    pub(crate) owner: Option<Owner>,
    pub(crate) claimant: Option<Owner>,
    pub(crate) is_copy: bool,
    /// See [`Snapshot::is_key_unshared`].
    pub(crate) unshared_key: Option<u64>,
    /// Members that have left since the file was last compacted.
    pub(crate) former: BTreeSet<Text>,
}

impl Snapshot {
    /// Reads a whole file, as [`Restored::parse`] does.
    pub fn parse(bytes: &[u8], rejoin_after_leave: bool) -> Snapshot {
        let mut known = Known::default();
        let mut oddities = Anomalies::default();
        let mut torn = false;
        let mut left = false;
        let mut has_met_member = false;
        let mut former = BTreeSet::new();
        for Line { number, bytes, is_whole, is_clean } in lines(bytes) {
            torn |= !is_whole || !is_clean;
            match Record::read(bytes, number) {
                Ok(Some(Record::Leave)) if rejoin_after_leave => left = true,
                Ok(Some(record)) if is_whole => {
                    has_met_member = has_met_member || known.names_other_member(&record);
                    match &record {
                        Record::NotAlive(name) if former.len() < FORMER_MEMBERS => {
                            _ = former.insert(name.clone());
                        }
                        Record::Leave => former.clear(),
                        _ => {}
                    }
                    known.apply(record).unwrap_or_else(|note| oddities.push(note));
                }
                Ok(Some(record)) => known.apply_cut(record),
                Err(note) if is_whole => oddities.push(note),
                Ok(None) | Err(_) => {}
            }
        }
        let mut oddities = oddities.into_notes();
        if left {
            oddities.push(Note::SnapshotLeaveIgnored);
        }
        // A loss of power may have cut the file between an event and its clock.
        known.event_clock = known.event_clock.max(known.delivered.last());
        let (owner, delivered) = (known.owner.take(), std::mem::take(&mut known.delivered));
        let standing = known.standing;
        let file_stamps = std::mem::take(&mut known.file_stamps);
        // A damaged file may have lost the record of a member.
        let unshared_key = known.unshared_key.filter(|_| !has_met_member && !torn);
        let restored = Restored { length: bytes.len() as u64, torn, oddities, ..known.into() };
        Snapshot {
            restored,
            standing,
            file_stamps,
            owner,
            delivered,
            claimant: None,
            is_copy: false,
            unshared_key,
            former,
        }
    }

    /// Whether a node that starts with this file takes the user event for delivered.
    pub fn has_delivered(&self, event: &UserEvent<'_>) -> bool {
        self.delivered.contains(Offer::of(event))
    }
}

impl From<Restored> for Snapshot {
    fn from(restored: Restored) -> Snapshot {
        Snapshot { delivered: Delivered::up_to(restored.event_clock), restored, ..Snapshot::default() }
    }
}
