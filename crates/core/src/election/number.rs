//! Tells a term of an election from a lease of the voters.
//!
//! Messages, files and the guard's protocol have one integer for both, in which a term has the highest bit set (elections.md 3).

use super::is_term;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Identifies the lease under which a guard runs its work. It is encoded and ordered like the integer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "u64", into = "u64")]
pub enum LeaseNumber {
    /// A quorum of voters has granted the lease, with this fencing token.
    Granted(u64),
    /// The hosts of the duty have elected its leader. The number is random, so it fences nothing.
    Elected(u64),
}

impl LeaseNumber {
    /// The slot in a guard's record of a term. No lease has it, so after a rollback the voters are not asked to resume a term.
    pub const ELECTED_SLOT: u8 = u8::MAX;

    /// Whether the lease needs no voters.
    pub fn is_elected(self) -> bool {
        matches!(self, LeaseNumber::Elected(_))
    }
}

impl From<u64> for LeaseNumber {
    fn from(number: u64) -> LeaseNumber {
        if is_term(number) { LeaseNumber::Elected(number) } else { LeaseNumber::Granted(number) }
    }
}

impl From<LeaseNumber> for u64 {
    fn from(lease: LeaseNumber) -> u64 {
        let (LeaseNumber::Granted(number) | LeaseNumber::Elected(number)) = lease;
        debug_assert_eq!(LeaseNumber::from(number), lease, "a reader gets the same kind of lease");
        number
    }
}

impl fmt::Display for LeaseNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LeaseNumber::Granted(token) => write!(f, "lease {token}"),
            LeaseNumber::Elected(_) => f.write_str("lease without a quorum"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::native;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn number_keeps_the_bytes_and_the_order_of_its_integer(one: u64, other: u64) {
            let number = LeaseNumber::from(one);
            prop_assert_eq!(number.is_elected(), one >= 1 << 63);
            prop_assert_eq!(number.cmp(&other.into()), one.cmp(&other));

            let mut bytes = Vec::new();
            native::append(&number, &mut bytes);
            prop_assert_eq!(postcard::from_bytes(&bytes), Ok(one));
            prop_assert_eq!(postcard::from_bytes(&bytes), Ok(number));
        }
    }
}
