//! Adapters for programs written against earlier releases. The workspace does not use them.

use crate::response::{Listing, Member};
use std::ops::{Deref, DerefMut};
use std::{slice, vec};

// In 0.1.0, `Client::members_filtered` returned the vector itself.

#[doc(hidden)]
impl Deref for Listing {
    type Target = Vec<Member>;

    fn deref(&self) -> &Vec<Member> {
        &self.members
    }
}

#[doc(hidden)]
impl DerefMut for Listing {
    fn deref_mut(&mut self) -> &mut Vec<Member> {
        &mut self.members
    }
}

#[doc(hidden)]
impl IntoIterator for Listing {
    type Item = Member;
    type IntoIter = vec::IntoIter<Member>;

    fn into_iter(self) -> Self::IntoIter {
        self.members.into_iter()
    }
}

#[doc(hidden)]
impl<'a> IntoIterator for &'a Listing {
    type Item = &'a Member;
    type IntoIter = slice::Iter<'a, Member>;

    fn into_iter(self) -> Self::IntoIter {
        self.members.iter()
    }
}

#[doc(hidden)]
impl From<Listing> for Vec<Member> {
    fn from(listing: Listing) -> Vec<Member> {
        listing.members
    }
}
