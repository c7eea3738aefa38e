//! Adapters for programs written against earlier releases. The workspace does not use them.

use crate::Node;
use crate::lease::Past;

/// A helper of release 0.1.0.
pub mod gather {
    /// Collects into any type that can be extended.
    pub trait Gather: Iterator + Sized {
        /// Like `collect`, but inserts the items one by one.
        fn gather<C: Default + Extend<Self::Item>>(self) -> C {
            let mut collection = C::default();
            collection.extend(self);
            collection
        }
    }

    impl<I: Iterator> Gather for I {}
}

impl Node {
    /// Whether this node has been part of a cluster, in this run or an earlier one. From release 0.1.0.
    #[doc(hidden)]
    pub fn has_a_past(&self) -> bool {
        !self.serf.is_new()
    }
}

/// In 0.2.0, `Leases::new` took only the saved bound.
#[doc(hidden)]
impl From<u64> for Past<'_> {
    fn from(bound: u64) -> Self {
        Past { bound, ..Past::default() }
    }
}

/// In 0.3.0, `Leases::new` took a reference.
#[doc(hidden)]
impl<'a> From<&Past<'a>> for Past<'a> {
    fn from(past: &Past<'a>) -> Past<'a> {
        *past
    }
}

/// A mutable reference coerced to that one.
#[doc(hidden)]
impl<'a> From<&mut Past<'a>> for Past<'a> {
    fn from(past: &mut Past<'a>) -> Past<'a> {
        *past
    }
}
