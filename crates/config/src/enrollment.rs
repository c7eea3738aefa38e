//! What `init`, `join`, `expel` and `join_token_file` add to the configuration. It is stored as JSON in `SNAPSHOT.join`.
//!
//! A running node cannot turn encryption on or change its label. So the agent stores the change as pending and restarts, and the
//! host completes it before the next agent exists. Invariant: one atomic write commits a change, however many files it affects.

use super::raw::File;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::{Path, PathBuf};
use villein_model::expulsion::Seal;
use villein_model::join_token::ClusterRef;

/// A host's enrollment in a cluster. The default is that of a host which has only its configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Enrollment {
    /// The cluster of the last token that was accepted.
    pub cluster: Option<ClusterRef>,
    /// Where the keyring file comes from.
    pub keyring: KeyringOrigin,
    /// Hash of the last token that was taken from `join_token_file`, so that each is taken once.
    pub token_hash: Option<u64>,
    /// Pending: the key to write to the keyring file.
    pub new_key: Option<NewKey>,
    /// Pending: the state to remove.
    pub discard: Option<Discard>,
    /// Set by `villein expel`. It is here so that it is in force before the node hears its first packet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seal: Option<Seal>,
    /// The hosts of finished expulsions that have not come back with the new key, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub barred: Vec<Vec<u8>>,
}

/// Origin of the keyring file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyringOrigin {
    /// There is one only if `keyring_file` is set.
    #[default]
    Configured,
    /// It existed before the enrollment, which never replaces or removes it.
    Found,
    /// The enrollment or a change of keys has created it.
    Created,
    /// A reset has removed it, so the agent runs without it even if `keyring_file` is set.
    Discarded,
}

/// The bytes of a key. `Debug` does not show them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewKey(pub Vec<u8>);

/// State that does not carry over to another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Discard {
    /// Members, seeds and Lamport clocks.
    Members,
    /// Also the store, the token, and a keyring that the enrollment has created.
    Cluster,
}

impl Enrollment {
    /// Extension of the file.
    pub const EXTENSION: &str = "join";

    /// The contents of the file.
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("all fields have a JSON form")
    }

    /// `None` if the file is damaged.
    pub fn decode(bytes: &[u8]) -> Option<Enrollment> {
        serde_json::from_slice(bytes).ok()
    }

    /// Adds the label and the keyring file to merged settings that have none.
    pub fn apply(&self, file: &File) -> File {
        let label = self.cluster.as_ref().map(|cluster| &cluster.label[..]).filter(|label| !label.is_empty());
        File {
            label: file.label.clone().or(label.map(Into::into)),
            keyring_file: match self.keyring {
                KeyringOrigin::Configured => file.keyring_file.clone(),
                KeyringOrigin::Found | KeyringOrigin::Created => keyring_path(file),
                KeyringOrigin::Discarded => None,
            },
            ..file.clone()
        }
    }

    /// The token's addresses, as `retry_join` would have them.
    pub fn seeds(&self) -> impl Iterator<Item = String> {
        self.cluster.iter().flat_map(|cluster| &cluster.addresses).map(ToString::to_string)
    }
}

impl fmt::Debug for NewKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("hidden")
    }
}

/// Refusal of a token whose label is not the configured one.
pub const LABEL_CONFLICT: &str = "the join token has another label than this host: remove 'label' from the configuration, and restart the agent";

/// Path of the snapshot; `None` if the agent keeps no state.
pub fn snapshot_path(file: &File) -> Option<&Path> {
    file.snapshot_path.as_deref().filter(|path| path.as_os_str() != "/dev/null" && path.file_name().is_some())
}

/// Where an enrolled host keeps its keys.
pub fn keyring_path(file: &File) -> Option<PathBuf> {
    file.keyring_file.clone().or_else(|| Some(snapshot_path(file)?.with_file_name("keyring.json")))
}

/// Whether a host with these settings can get its voters from a store.
pub fn may_have_store(file: &File) -> bool {
    snapshot_path(file).is_some() || file.join_token_file.is_some()
}
