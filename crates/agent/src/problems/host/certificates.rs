//! The certificates that this host presents or verifies, and the problems of those that expire.
//!
//! Only the dates are kept, and they are compared with the clock on demand. So an expiry needs no timer.

use std::collections::BTreeMap;

use crate::cx::Cx;
use crate::view::View;
use villein_config::entry::check::CheckTarget;
use villein_core::time::Duration;
use villein_model::io::tls::Validity;
use villein_model::problem::{Age, Code, Problem, Severity};
use villein_model::remedy;
use villein_model::text::escape;
use villein_model::text::time::{span, utc};

/// A certificate gets a warning when this time or this part of its life is left, whichever is shorter. Automatic renewals come
/// earlier, typically with a third of the life left.
const CERTIFICATE_NOTICE: Duration = Duration::from_hours(14 * 24);
const CERTIFICATE_NOTICE_DIVISOR: i64 = 10;

/// Expiring certificates of the sites of tags that get a problem each. A hundred sites may share a certificate, or a renewal.
const TAGGED_CERTIFICATES: usize = 3;

/// What has seen a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Listener,
    Check,
    Service,
    Duty,
    Site,
}

impl Source {
    /// Its word in sentences and in the labels of metrics.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Source::Listener => "listener",
            Source::Check => "check",
            Source::Service => "service",
            Source::Duty => "duty",
            Source::Site => "site",
        }
    }
}

/// For each source and name, the certificate that expires first.
pub(crate) fn all(view: View<'_>) -> BTreeMap<(Source, String), Validity> {
    let mut all = BTreeMap::<(Source, String), Validity>::new();
    let mut add = |source, name: &[u8], validity: Validity| {
        let known = all.entry((source, escape::line(name).into_owned())).or_insert(validity);
        if validity.not_after < known.not_after {
            *known = validity;
        }
    };

    for (address, validity) in view.local.tls.certificates() {
        add(Source::Listener, address.as_bytes(), validity);
    }
    for (target, name, validity) in view.features.health.report().certificates() {
        let source = if target == CheckTarget::Host { Source::Check } else { Source::Service };
        add(source, name.as_bytes(), validity);
    }
    for (duty, validity) in view.features.duties.report().certificates() {
        add(Source::Duty, duty, validity);
    }
    for (site, validity) in view.sites.certificates() {
        add(Source::Site, site.as_bytes(), validity);
    }
    all
}

pub(super) fn problems(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    // A service and a duty of one name share an alert, so only the earlier expiry is reported.
    let mut by_name = BTreeMap::<String, (Source, Validity)>::new();
    for ((source, name), validity) in all(view) {
        let known = by_name.entry(name).or_insert((source, validity));
        if validity.not_after < known.1.not_after {
            *known = (source, validity);
        }
    }

    let now = cx.clock.unix_seconds;
    let mut all = Vec::new();
    let mut of_tagged_sites = Vec::new();
    for (name, (source, validity)) in by_name {
        let Some(problem) = problem(source, name, validity, now) else { continue };
        if source == Source::Site && may_be_counted(&problem, view, cx) {
            of_tagged_sites.push((validity.not_after, problem));
        } else {
            all.push(problem);
        }
    }

    of_tagged_sites.sort_by_key(|(not_after, _)| *not_after);
    let omitted = of_tagged_sites.len().saturating_sub(TAGGED_CERTIFICATES);
    for (number, (_, problem)) in (1..=TAGGED_CERTIFICATES).zip(of_tagged_sites) {
        if number == TAGGED_CERTIFICATES && omitted > 0 {
            all.push(
                problem.because(&format!("the certificates of further sites are due too ({omitted} more)")),
            );
        } else {
            all.push(problem);
        }
    }
    all
}

/// Whether a problem is about a site that a tag names. An accepted warning must not take the place of another one.
fn may_be_counted(problem: &Problem, view: View<'_>, cx: &Cx<'_>) -> bool {
    let name = problem.name.split(':').next().unwrap_or_default();
    let mut accepted = cx.settings.dynamic.accepted_warnings.iter();
    view.sites.get(name).is_some_and(|site| site.check.tag.is_some())
        && !accepted.any(|entry| entry.covers(problem.code, &problem.name, cx.node.name()))
}

fn problem(source: Source, name: String, validity: Validity, now: i64) -> Option<Problem> {
    let left = validity.not_after.saturating_sub(now);
    let life = validity.not_after.saturating_sub(validity.not_before);
    if left > (life / CERTIFICATE_NOTICE_DIVISOR).min(CERTIFICATE_NOTICE.as_secs() as i64) {
        return None;
    }

    let (subject, remedy) = match source {
        Source::Listener => (format!("the certificate of TLS on {name}"), remedy::own_certificate()),
        Source::Site => {
            (format!("the certificate of site {}", name.replacen(':', " on ", 1)), remedy::site_certificate())
        }
        _ => (format!("the certificate of {} {name}", source.word()), remedy::checked_certificate()),
    };
    let problem = if left <= 0 {
        Problem::new(Code::CertificateExpiry, &format!("{subject} expired"), remedy)
            .with_severity(Severity::Critical)
            .aged(Age::Ago(left.unsigned_abs()))
    } else {
        let date = utc(validity.not_after).date();
        let time = span(Duration::from_secs(left.unsigned_abs()));
        let what = format!("{subject} expires in {time}, on {date} (UTC)");
        Problem::new(Code::CertificateExpiry, &what, remedy)
    };
    Some(problem.of(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 24 * 3600;

    #[test]
    fn warning_begins_two_weeks_or_a_tenth_of_the_validity_before_the_expiry() {
        let hour = DAY / 24;
        for (life, left, expected) in [
            (365 * DAY, 14 * DAY + 1, None),
            (365 * DAY, 14 * DAY, Some(Severity::Warning)),
            (90 * DAY, 9 * DAY + 1, None),
            (90 * DAY, 9 * DAY, Some(Severity::Warning)),
            (10 * hour, hour + 1, None),
            (10 * hour, 1, Some(Severity::Warning)),
            (10 * hour, 0, Some(Severity::Critical)),
            (0, -DAY, Some(Severity::Critical)),
        ] {
            let validity = Validity { not_before: 0, not_after: life };
            let found = problem(Source::Listener, ":1".to_owned(), validity, life - left);
            assert_eq!(found.map(|problem| problem.severity), expected, "{life} {left}");
        }
    }
}
