//! Decides when the driver reads the files of each TLS listener, and remembers the outcome.
//!
//! Invariant: a listener has at most one read under way, so results arrive in order, and a hung disk holds one thread.

use crate::cx::Cx;
use crate::cx::part::Input;
use std::path::Path;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::io::tls::{TlsOutcome, Validity};
use villein_model::text::escape;

/// Pause after which the unusable files of a TLS listener are read again. Its clients may be locked out meanwhile.
const TLS_RETRY: Duration = Duration::from_secs(2);

/// The listeners, in the order of the setting `tls`. A reload keeps that order.
#[derive(Debug, Default)]
pub(crate) struct TlsListeners(Vec<Listener>);

#[derive(Debug, Default)]
pub(crate) struct Listener {
    pub(crate) address: String,
    pub(crate) reading_since: Option<Instant>,
    next_read: Option<Instant>,
    pub(crate) is_serving: bool,
    pub(crate) error: Option<String>,
    certificate: Option<Validity>,
}

impl TlsListeners {
    #[inline]
    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        let (now, settings) = (cx.clock.now, &cx.settings.dynamic.tls);
        if matches!(input, Input::Start) {
            let addresses = settings.iter().map(|files| files.address.clone());
            self.0 = addresses.map(|address| Listener { address, ..Listener::default() }).collect();
        }

        for (listener, files) in self.0.iter_mut().zip(settings) {
            if matches!(input, Input::Start | Input::Reload) {
                listener.next_read = Some(now);
            }
            if listener.deadline().is_some_and(|at| at <= now) {
                listener.next_read = None;
                listener.reading_since = Some(now);
                cx.out.load_tls(files.clone());
            }
        }
    }

    /// Renews the listeners that use a file that the agent has just generated.
    pub(crate) fn on_file_written(&mut self, path: &Path, cx: &Cx<'_>) {
        for (listener, files) in self.0.iter_mut().zip(&cx.settings.dynamic.tls) {
            if files.uses(path) {
                listener.next_read = Some(cx.clock.now);
            }
        }
    }

    pub(crate) fn on_dates(&mut self, address: &str, validity: Validity) {
        if let Some(listener) = self.0.iter_mut().find(|listener| listener.address == address) {
            listener.certificate = Some(validity);
        }
    }

    /// The certificates in use, each with the address of its listener.
    pub(crate) fn certificates(&self) -> impl Iterator<Item = (&str, Validity)> {
        self.0.iter().filter_map(|listener| Some((&*listener.address, listener.certificate?)))
    }

    pub(crate) fn on_loaded(&mut self, address: &str, outcome: &TlsOutcome, cx: &mut Cx<'_>) {
        let Some(listener) = self.0.iter_mut().find(|listener| listener.address == address) else { return };
        listener.reading_since = None;
        listener.is_serving = !matches!(outcome, TlsOutcome::Unavailable(_));
        let last_error = listener.error.take();

        match outcome {
            TlsOutcome::Unchanged if last_error.is_none() => {}
            TlsOutcome::Unchanged | TlsOutcome::Loaded => {
                cx.log(Level::Info, "agent", &format!("TLS on {address}: certificate files loaded"));
            }
            TlsOutcome::Outdated(why) | TlsOutcome::Unavailable(why) => {
                let why = escape::line(why.as_bytes()).into_owned();
                if last_error.as_ref() != Some(&why) {
                    cx.log(Level::Warn, "agent", &format!("{}: {why}", listener.consequence()));
                }
                listener.error = Some(why);
                listener.next_read.get_or_insert(cx.clock.now + TLS_RETRY);
            }
        }
    }

    /// Whether the files of a listener are being read.
    pub(crate) fn is_loading(&self) -> bool {
        self.0.iter().any(|listener| listener.reading_since.is_some())
    }

    /// A sentence for each listener whose files do not work.
    pub(crate) fn failures(&self) -> impl Iterator<Item = String> {
        self.0
            .iter()
            .filter_map(|listener| Some(format!("{}: {}", listener.consequence(), listener.error.as_ref()?)))
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.0.iter().filter_map(Listener::deadline).min()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Listener> {
        self.0.iter()
    }
}

impl Listener {
    fn deadline(&self) -> Option<Instant> {
        if self.reading_since.is_some() { None } else { self.next_read }
    }

    /// What a failed read means for clients.
    pub(crate) fn consequence(&self) -> String {
        let what = if self.is_serving { "still uses its previous files" } else { "refuses all clients" };
        format!("TLS on {} {what}", self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::testing::TestCx;
    use crate::io::Action;
    use crate::limits::STEP_OVERDUE;
    use crate::problems::host::tls as tls_problems;
    use villein_config::Settings;
    use villein_model::problem::Code;

    fn started() -> (TlsListeners, TestCx) {
        let json =
            r#"{"http_addr": [":1"], "tls": [{"address": ":1", "cert_file": "/c", "key_file": "/k"}]}"#;
        let (mut tls, mut test) = (TlsListeners::default(), TestCx::new(Settings::of_json(json)));
        assert!(reads(&mut tls, Input::Start, &mut test));
        (tls, test)
    }

    fn reads(tls: &mut TlsListeners, input: Input<'_>, test: &mut TestCx) -> bool {
        test.out.clear();
        tls.handle(input, &mut test.cx());
        test.out.actions().any(|action| matches!(action, Action::LoadTls(_)))
    }

    fn code(tls: &TlsListeners, test: &TestCx) -> Option<Code> {
        tls_problems::problems(tls, test.clock.now).next().map(|problem| problem.code)
    }

    #[test]
    fn unusable_files_are_a_problem_and_are_retried_until_they_work() {
        let (mut tls, mut test) = started();
        for (outcome, expected) in [
            (TlsOutcome::Unavailable("missing".into()), Some(Code::TlsUnavailable)),
            (TlsOutcome::Outdated("damaged".into()), Some(Code::TlsOutdated)),
            (TlsOutcome::Unchanged, None),
        ] {
            tls.on_loaded(":1", &outcome, &mut test.cx());
            assert_eq!(code(&tls, &test), expected);
            assert!(!reads(&mut tls, Input::Tick, &mut test));
            test.advance(TLS_RETRY);
            assert_eq!(reads(&mut tls, Input::Tick, &mut test), expected.is_some());
        }
    }

    #[test]
    fn reload_during_a_hung_read_follows_that_read() {
        let (mut tls, mut test) = started();
        assert!(!reads(&mut tls, Input::Reload, &mut test));
        assert_eq!((tls.deadline(), code(&tls, &test)), (None, None));
        test.advance(STEP_OVERDUE);
        assert_eq!(code(&tls, &test), Some(Code::TlsUnavailable));

        tls.on_loaded(":1", &TlsOutcome::Loaded, &mut test.cx());
        assert!(reads(&mut tls, Input::Tick, &mut test));
    }

    #[test]
    fn generated_file_renews_only_a_listener_that_uses_it() {
        let (mut tls, mut test) = started();
        tls.on_loaded(":1", &TlsOutcome::Loaded, &mut test.cx());
        for (path, expected) in [("/other", false), ("/k", true)] {
            tls.on_file_written(Path::new(path), &test.cx());
            assert_eq!(reads(&mut tls, Input::Tick, &mut test), expected);
        }
    }
}
