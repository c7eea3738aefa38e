//! An implementation detail of Villein: sorted maps, sets and sorting that generate little code for each type.
//!
//! The standard B-tree is compiled again for each pair of key and value types, and the standard sort for each call. Villein
//! has hundreds of both, and they would be half of its code. Crates with a plain sorted vector are no alternative, because
//! each insertion moves half of the map.
//!
//! Invariant: everything here behaves like its counterpart in `std`, including `Debug`, `Ord`, `Hash` and serde's formats.

mod entry;
mod iter;
mod map;
mod serialization;
mod set;
mod sort;
#[cfg(test)]
mod tests;

pub use self::entry::{Entry, OccupiedEntry, VacantEntry};
pub use self::iter::{IntoIter, IntoKeys, Iter, IterMut, Keys, Range, Values, ValuesMut};
pub use self::map::SortedMap;
pub use self::set::SortedSet;
pub use self::sort::StableSort;
