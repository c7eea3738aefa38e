//! The managed voters of this cluster, as far as this agent knows them.

use villein_core::text::Text;

#[derive(Debug, Default)]
pub(crate) struct Voters {
    store: Option<u64>,
    names: Vec<Text>,
}

impl Voters {
    /// ID of the cluster's store; `None` before `villein init`.
    pub(crate) fn store(&self) -> Option<u64> {
        self.store
    }

    pub(crate) fn names(&self) -> &[Text] {
        &self.names
    }
}
