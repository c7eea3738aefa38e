//! The files with the cluster's key or a token that every user of this host can read. `problems/host` reports them.
//!
//! Invariant: the agent only looks. It changes no permissions, and runs whatever it finds.

use crate::cx::Cx;
use crate::cx::part::Input;
use std::path::PathBuf;
use villein_config::Sources;
use villein_core::time::{Duration, Instant};
use villein_model::io::secret_files::{InspectedFiles, SecretFiles};

/// The ID of this part's requests. Those of `doctor -security` count up from 0.
pub(crate) const REQUEST_ID: u64 = u64::MAX;

/// Pause between two looks while a file is readable, so that the problem ends soon after `chmod`.
const RECHECK: Duration = Duration::from_secs(5);

/// The same otherwise. A start and a reload look at once, so this only finds changes that nobody has applied.
const INTERVAL: Duration = Duration::from_mins(10);

#[derive(Debug, Default)]
pub(crate) struct ReadableSecrets {
    /// The configuration's files and directories.
    config: Vec<PathBuf>,
    join_token_file: Option<PathBuf>,
    pub(crate) found: Vec<Vec<u8>>,
    due: Option<Instant>,
}

impl ReadableSecrets {
    pub(crate) fn new(sources: &Sources) -> ReadableSecrets {
        ReadableSecrets {
            config: sources.paths.clone(),
            join_token_file: sources.merged.join_token_file.clone(),
            ..ReadableSecrets::default()
        }
    }

    #[inline]
    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Start | Input::Reload => self.inspect(cx),
            Input::Tick if self.due.is_some_and(|due| due <= cx.clock.now) => self.inspect(cx),
            _ => {}
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.due
    }

    pub(crate) fn on_inspected(&mut self, files: InspectedFiles, now: Instant) {
        self.found = files.readable;
        if !self.found.is_empty() {
            self.due = Some(now + RECHECK);
        }
    }

    fn inspect(&mut self, cx: &mut Cx<'_>) {
        let encoded = |path: &PathBuf| path.as_os_str().as_encoded_bytes().to_vec();
        let config: Vec<_> = self.config.iter().map(encoded).collect();
        let private: Vec<_> =
            cx.settings.keyring_file.iter().chain(&self.join_token_file).map(encoded).collect();
        if config.is_empty() && private.is_empty() {
            return;
        }

        cx.out.find_exposed(SecretFiles { id: REQUEST_ID, config, private });
        self.due = Some(cx.clock.now + INTERVAL);
    }
}
