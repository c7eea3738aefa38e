//! Everything that an agent is created from: its parsed settings, and the sources that a reload reads again.

use super::enrollment::{Enrollment, keyring_path, snapshot_path};
use super::merge::{MergedSources, merge};
use super::raw::File;
use super::{HostFacts, Settings};
use std::path::PathBuf;
use villein_model::io::ConfigFile;

/// The checked configuration of an agent that has not been created yet.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The parsed settings.
    pub settings: Settings,
    /// Their origin.
    pub sources: Sources,
    pub machine_id: Option<u64>,
}

impl Setup {
    /// Parses the merged sources. `machine_id` is the fingerprint of the machine's ID, or 0 if it has none; without it, the
    /// agent takes any snapshot for its own. `Err` is the message for the operator.
    pub fn new(sources: Sources, facts: HostFacts, machine_id: Option<u64>) -> Result<Setup, String> {
        let Sources { merged, enrollment, is_binary, is_embedded, .. } = &sources;
        let mut settings = Settings {
            may_vote: *is_binary && merged.voter != Some(false) && snapshot_path(merged).is_some(),
            token_store: enrollment.cluster.as_ref().map(|cluster| cluster.store),
            enrollment: enrollment.clone(),
            can_restart: *is_binary,
            is_embedded: *is_embedded,
            ..Settings::parse(&enrollment.apply(merged), facts)?
        };

        // Without a file, a host would return from a restart with the key that a rotation has removed.
        if *is_binary
            && !settings.is_serf
            && settings.keyring_file.is_none()
            && settings.node.keyring.is_some()
        {
            settings.default_keyring_file = keyring_path(merged);
            settings.node.keyring_file = settings.default_keyring_file.is_some();
        }
        Ok(Setup { settings, sources, machine_id })
    }
}

/// Settings that were built by hand have no sources.
impl From<Settings> for Setup {
    fn from(settings: Settings) -> Setup {
        Setup { settings, sources: Sources::default(), machine_id: None }
    }
}

/// Origin of the settings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sources {
    /// Files and directories, in the order of their flags.
    pub paths: Vec<PathBuf>,
    /// Settings from the command line, which take precedence over those of all files.
    pub flags: File,
    /// All settings combined, as they were at the start.
    pub merged: File,
    /// The files that the binary has started with. `villein config` decodes them again, because their text is their smallest form.
    pub files: Vec<ConfigFile>,
    /// What `init` or a join token adds. It is not part of `merged`, which a reload compares with the files.
    pub enrollment: Enrollment,
    /// Whether the driver is the `villein` binary, which can restart itself and run a replica.
    pub is_binary: bool,
    /// Whether the agent runs inside a program, which has its services.
    pub is_embedded: bool,
}

impl Sources {
    /// Merges these files and the flags into `merged`. Returns the warnings; `Err` is the message for the operator.
    pub fn read(&mut self, files: &[ConfigFile]) -> Result<Vec<String>, String> {
        let MergedSources { file, warnings } = merge(files, &self.flags)?;
        self.merged = file;
        if self.is_binary {
            self.files = files.to_vec();
        }
        Ok(warnings)
    }
}
