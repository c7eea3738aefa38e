//! Keys and sessions, as an agent sees them (store.md 7): what clients request, what travels to a replica, and the machine
//! in between. Only replicas hold the data.

mod client;
pub mod limits;
mod message;
mod request;
mod target;
mod watches;

pub(super) use self::client::{Client, Output};
pub use self::message::{
    Answer, Answers, Ask, Asks, ListedWatch, Page, PageId, ReplicaDetails, Write, batches,
};
pub use self::request::{
    Block, Change, Conflict, Entry, Error, Found, Item, Limit, Op, Outcome, Query, Read, Request, Scope,
    Session, SessionId, Usage, Verb,
};
