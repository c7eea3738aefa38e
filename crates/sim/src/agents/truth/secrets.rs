//! What is stored below the encrypted prefix, and with which key, according to the outcomes of commands.

use crate::agents::plan::SECRETS;
use crate::network::HostId;
use villein_core::time::Instant;

#[derive(Default)]
pub(in crate::agents) struct Secrets {
    /// For each name, the writes whose value it may have.
    values: [Vec<Value>; SECRETS as usize],
    /// A host without the keys that has had a plain value, and the action that has shown it.
    pub(in crate::agents) leak: Option<(HostId, String)>,
}

/// A write that was not refused.
pub(in crate::agents) struct Value {
    conn: u64,
    pub(in crate::agents) writer: HostId,
    plain: String,
    /// The keys with which it may be encrypted.
    generations: Generations,
    sent: Instant,
    /// `None` while it may or may not have been applied.
    pub(in crate::agents) confirmed: Option<Instant>,
}

/// A set of keys.
#[derive(Clone, Copy, Default)]
pub(in crate::agents) struct Generations(u128);

impl Generations {
    pub(in crate::agents) fn of(all: impl IntoIterator<Item = u8>) -> Generations {
        Generations(all.into_iter().fold(0, |bits, generation| bits | 1 << generation))
    }
}

impl Value {
    pub(in crate::agents) fn new(conn: u64, writer: HostId, plain: String, sent: Instant) -> Value {
        Value { conn, writer, plain, generations: Generations::default(), sent, confirmed: None }
    }

    /// Its key, if that is certain.
    pub(in crate::agents) fn generation(&self) -> Option<u8> {
        self.generations.0.is_power_of_two().then(|| self.generations.0.trailing_zeros() as u8)
    }
}

impl Secrets {
    pub(in crate::agents) fn on_write(&mut self, slot: u8, value: Value) {
        self.values[usize::from(slot)].push(value);
    }

    /// `is_written` is `None` if the outcome is unknown.
    pub(in crate::agents) fn on_outcome(
        &mut self,
        slot: u8,
        conn: u64,
        generations: Generations,
        is_written: Option<bool>,
        now: Instant,
    ) {
        let values = &mut self.values[usize::from(slot)];
        values.retain(|value| value.conn != conn || is_written != Some(false));
        let Some(value) = values.iter_mut().find(|value| value.conn == conn) else { return };
        value.generations = generations;
        value.confirmed = is_written.map(|_| now);

        // It has replaced each value that was stored before it was sent.
        let replaces_before = is_written.map(|_| value.sent);
        values.retain(|old| old.confirmed.zip(replaces_before).is_none_or(|(stored, sent)| stored > sent));
    }

    /// The value of a name, if only one is possible.
    pub(in crate::agents) fn stored(&self, slot: u8) -> Option<&Value> {
        let [value] = &self.values[usize::from(slot)][..] else { return None };
        value.confirmed.map(|_| value)
    }

    /// The plain value of a name and its key, if both have been certain since this time.
    pub(in crate::agents) fn stored_since(&self, slot: u8, since: Instant) -> Option<(&str, u8)> {
        let value = self.stored(slot).filter(|value| value.confirmed.is_some_and(|at| at <= since))?;
        Some((&value.plain, value.generation()?))
    }
}
