//! The agent's current `rpc_auth`, which may have changed since a duty's guard got its environment.

use std::path::PathBuf;

use villein_config::guard::{GuardSpec, token_file};

/// The file that the agent keeps it in. `villein lock` has none.
#[derive(Clone, Debug, Default)]
pub(super) struct TokenFile(Option<PathBuf>);

impl TokenFile {
    pub(super) fn of(spec: &GuardSpec) -> TokenFile {
        TokenFile(spec.folder.as_deref().map(token_file))
    }

    /// `None` if the environment applies. This can block, so the guard's main thread must not call it.
    pub(super) fn read(&self) -> Option<Vec<u8>> {
        std::fs::read(self.0.as_ref()?).ok()
    }
}
