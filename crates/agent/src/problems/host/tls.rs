//! The problems of TLS listeners whose files cannot be read or used.

use crate::limits::STEP_OVERDUE;
use crate::monitor::tls::{Listener, TlsListeners};
use villein_core::time::Instant;
use villein_model::problem::{Code, Problem};
use villein_model::remedy;

pub(crate) fn problems(listeners: &TlsListeners, now: Instant) -> impl Iterator<Item = Problem> {
    listeners.iter().filter_map(move |listener| problem(listener, now))
}

fn problem(listener: &Listener, now: Instant) -> Option<Problem> {
    let (why, remedy) = if listener.reading_since.is_some_and(|since| now.since(since) >= STEP_OVERDUE) {
        ("the disk does not respond", remedy::hung_disk())
    } else {
        (listener.error.as_deref()?, remedy::tls_files())
    };

    let code = if listener.is_serving { Code::TlsOutdated } else { Code::TlsUnavailable };
    Some(Problem::new(code, &listener.consequence(), remedy).of(&listener.address).because(why))
}
