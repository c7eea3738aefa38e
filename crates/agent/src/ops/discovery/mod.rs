//! Service discovery by clients that poll or watch: when each resource has last changed, and who has fetched that change.
//!
//! The Consul API serves from it, and the drain barrier waits for its readers. It does nothing until the first request.

pub(crate) mod index;
pub(crate) mod readers;

use self::index::Index;
use self::readers::Readers;

#[derive(Debug)]
pub(crate) struct Discovery {
    pub(crate) index: Index,
    pub(crate) readers: Readers,
}

impl Discovery {
    pub(crate) fn new(seed: [u8; 32]) -> Discovery {
        Discovery { index: Index::new(seed), readers: Readers::default() }
    }
}
