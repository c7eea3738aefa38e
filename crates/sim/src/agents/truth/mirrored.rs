//! What may be stored below the mirrored prefix, and when, according to the outcomes of commands.

use villein_core::time::Instant;

#[derive(Default)]
pub(in crate::agents) struct Mirrored {
    /// The changes that were not refused. One command may make several.
    writes: Vec<Write>,
}

struct Write {
    conn: u64,
    slot: u8,
    /// `None` deletes the key.
    value: Option<String>,
    sent: Instant,
    /// `None` while it may or may not have been applied.
    confirmed: Option<Instant>,
}

impl Write {
    /// Whether it was certainly applied before the other one.
    fn precedes(&self, other: &Write) -> bool {
        self.confirmed.is_some_and(|at| at <= other.sent)
    }
}

impl Mirrored {
    pub(in crate::agents) fn on_write(&mut self, conn: u64, slot: u8, value: Option<String>, sent: Instant) {
        self.writes.push(Write { conn, slot, value, sent, confirmed: None });
    }

    pub(in crate::agents) fn on_outcome(&mut self, conn: u64, is_written: bool, now: Instant) {
        self.writes.retain(|write| write.conn != conn || is_written);
        for write in self.writes.iter_mut().filter(|write| write.conn == conn) {
            write.confirmed = Some(now);
        }
    }

    /// Whether this key may have had this value.
    pub(in crate::agents) fn has_had(&self, slot: u8, value: &str) -> bool {
        self.put_of(slot, value).is_some()
    }

    /// The value that was last sent for a key; `None` if it was deleted.
    pub(in crate::agents) fn last(&self, slot: u8) -> Option<&str> {
        self.writes.iter().rfind(|write| write.slot == slot)?.value.as_deref()
    }

    /// Whether a read may have found the key gone since it had this value, and the prefix not empty.
    pub(in crate::agents) fn may_be_gone(&self, slot: u8, value: &str) -> bool {
        let Some(put) = self.put_of(slot, value) else { return false };
        let mut later = self.deletions(slot).filter(|deletion| !deletion.precedes(put));
        later.any(|deletion| {
            let mut others = self.writes.iter().filter(|other| other.slot != slot && other.value.is_some());
            others.any(|other| self.may_outlast(other, deletion))
        })
    }

    fn may_outlast(&self, put: &Write, deletion: &Write) -> bool {
        let mut own = self.deletions(put.slot).filter(|own| put.precedes(own));
        !own.any(|own| own.conn == deletion.conn || own.precedes(deletion))
    }

    fn put_of(&self, slot: u8, value: &str) -> Option<&Write> {
        self.writes.iter().find(|write| write.slot == slot && write.value.as_deref() == Some(value))
    }

    fn deletions(&self, slot: u8) -> impl Iterator<Item = &Write> {
        self.writes.iter().filter(move |write| write.slot == slot && write.value.is_none())
    }
}
