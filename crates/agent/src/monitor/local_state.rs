//! Facts about this host that belong to no feature: its listeners, its last reload, and the files that it cannot write.

use std::collections::BTreeMap;

use super::config::ConfigState;
use super::refused::Refused;
use super::secret_files::ReadableSecrets;
use super::tls::TlsListeners;
use crate::cx::Cx;
use crate::cx::part::{Input, Part};
use crate::limits::WRITABLE_RETRY;
use villein_config::Sources;
use villein_core::note::Level;
use villein_core::time::{Instant, earliest};
use villein_model::remedy;
use villein_model::text::escape;

pub(crate) const OLD_KEY: &str =
    "the configured encrypt_key is not the cluster's primary key, so a new host could not join with it";

/// Facts about this host that belong to no feature.
#[derive(Debug, Default)]
pub(crate) struct LocalState {
    /// The driver's error for each HTTP or DNS address that it could not bind.
    pub(crate) bind_errors: BTreeMap<String, String>,
    /// Whether the log has said that the cluster no longer uses the configured key.
    has_logged_old_key: bool,
    pub(crate) config: ConfigState,
    pub(crate) refused: Refused,
    pub(crate) tls: TlsListeners,
    pub(crate) readable_secrets: ReadableSecrets,
    /// The generated files that cannot be written, with the errors. An attempt to write one would reveal that only at the
    /// next change, which is when it matters.
    pub(crate) unwritable: BTreeMap<String, String>,
    /// Time at which they are tested again.
    next_test: Option<Instant>,
}

impl LocalState {
    pub(crate) fn new(sources: &Sources) -> LocalState {
        LocalState {
            config: ConfigState::new(sources),
            readable_secrets: ReadableSecrets::new(sources),
            ..LocalState::default()
        }
    }

    /// Asks the driver whether the generated files can be written.
    fn check_writable(&mut self, cx: &mut Cx<'_>) {
        let files = cx.settings.dynamic.files.iter().filter(|file| !file.is_mirror());
        let paths: Vec<Vec<u8>> =
            files.map(|file| file.plan.path.as_os_str().as_encoded_bytes().to_vec()).collect();
        if paths.is_empty() {
            self.unwritable.clear();
        } else {
            cx.out.check_writable(paths);
        }
        self.schedule_test(cx.clock.now);
    }

    pub(crate) fn on_unwritable(&mut self, files: Vec<(Vec<u8>, String)>, now: Instant) {
        let shown = |text: &[u8]| escape::line(text).into_owned();
        self.unwritable =
            files.into_iter().map(|(path, why)| (shown(&path), shown(why.as_bytes()))).collect();
        self.schedule_test(now);
    }

    fn schedule_test(&mut self, now: Instant) {
        self.next_test = (!self.unwritable.is_empty()).then(|| now + WRITABLE_RETRY);
    }

    /// Warns when the configured key goes out of use.
    pub(crate) fn on_keyring_changed(&mut self, cx: &mut Cx<'_>) {
        let is_old = has_old_key(cx);
        if !std::mem::replace(&mut self.has_logged_old_key, is_old) && is_old {
            cx.log(Level::Warn, "agent", &format!("{OLD_KEY}. Remedy: {}", remedy::old_key()));
        }
    }
}

impl Part for LocalState {
    type Peers<'a> = ();

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, (): Self::Peers<'_>, cx: &mut Cx<'_>) {
        self.tls.handle(input, cx);
        self.config.handle(input, cx);
        self.readable_secrets.handle(input, cx);
        match input {
            Input::Start | Input::Reload => self.check_writable(cx),
            Input::Tick if self.next_test.is_some_and(|at| at <= cx.clock.now) => self.check_writable(cx),
            _ => {}
        }
    }

    fn deadline(&self) -> Option<Instant> {
        earliest([
            self.next_test,
            self.tls.deadline(),
            self.config.deadline(),
            self.readable_secrets.deadline(),
        ])
    }
}

/// Whether the cluster no longer uses the configured key as its primary one.
pub(crate) fn has_old_key(cx: &Cx<'_>) -> bool {
    let configured = cx.settings.dynamic.configured_key.as_ref();
    configured.zip(cx.node.keyring()).is_some_and(|(key, keys)| key != keys.primary())
}
