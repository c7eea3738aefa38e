//! Chooses the remedy for a site check that fails, for `site-down` and for the preview of a reload.

use crate::monitor::sites::Site;
use villein_config::entry::check::{CheckRule, Method};
use villein_model::io::{ProbeError, ProbeErrorKind};
use villein_model::remedy::{self, Remedy};

/// The remedy for a site that is checked regularly. If it has answered, its check is right, and something else has changed.
pub(crate) fn of_site(site: &Site, error: &ProbeError, answering_duty: Option<&[u8]>) -> Remedy {
    let name = remedy::argument(site.name().as_bytes());
    if site.check.tag.is_some() && error.kind == ProbeErrorKind::Tls {
        return remedy::tagged_site_with_tls_error(&name);
    }

    // A load balancer that answers at its own address shows that the backends work.
    let advice = remedy(&site.check.rule, error, answering_duty);
    let is_of_address = answering_duty.is_some() && is_unanswered(error);
    if site.has_answered && !is_of_address { remedy::site_that_answered(name, advice) } else { advice }
}

/// `answering_duty` is the site's duty, if some of its hosts answer at their own addresses.
pub(crate) fn remedy(rule: &CheckRule, error: &ProbeError, answering_duty: Option<&[u8]>) -> Remedy {
    use ProbeErrorKind::{Lookup, MissingText, Other, Redirect, Refused, Status, TimedOut, Tls, Unreachable};

    let (Method::Http(url, _) | Method::Tcp(url)) = &rule.method else {
        unreachable!("a site check has a URL")
    };

    // The load balancers work, so the fault is with the address.
    if let Some(duty) = answering_duty
        && is_unanswered(error)
    {
        return remedy::unreachable_site_address(remedy::argument(duty));
    }

    match &error.kind {
        Redirect { target } => remedy::redirecting_site(target),
        Status(status) => of_status(*status),
        // An error page lacks the text as a matter of course.
        MissingText { status, .. } if !accepts(rule, *status) => of_status(*status),
        MissingText { is_compressed: true, .. } => remedy::compressed_site(),
        MissingText { is_compressed: false, .. } => remedy::site_without_text(),
        Tls => remedy::site_with_tls_error(),
        Lookup => remedy::unresolved_site(remedy::argument(url.host.as_bytes())),
        Unreachable | TimedOut => remedy::silent_site(),
        Refused | Other => remedy::failing_site(),
    }
}

fn is_unanswered(error: &ProbeError) -> bool {
    matches!(error.kind, ProbeErrorKind::Refused | ProbeErrorKind::Unreachable | ProbeErrorKind::TimedOut)
}

fn accepts(rule: &CheckRule, status: u16) -> bool {
    matches!(&rule.method, Method::Http(_, http) if http.accepts(status))
}

fn of_status(status: u16) -> Remedy {
    match status {
        ..500 => remedy::refusing_site(status),
        500..600 => remedy::erring_site(),
        // No check can accept such a status.
        600.. => remedy::failing_site(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use villein_config::decoder::decode;
    use villein_config::entry::site_check;
    use villein_model::io::http_response::{ResponseReader, with_redirect};

    fn rule() -> CheckRule {
        let file = decode(br#"{"site_checks": [{"name": "www", "check": "http://www.example/"}]}"#);
        site_check::parse(&file.expect("the types are right").file.site_checks[0]).expect("it is valid").rule
    }

    fn error(kind: ProbeErrorKind) -> ProbeError {
        // The words of a message, which a server may have chosen, must not change the remedy.
        ProbeError::new(kind, "TLS: 503 timed out: connection refused")
    }

    fn redirect(location: &[u8]) -> ProbeError {
        with_redirect(error(ProbeErrorKind::Status(302)), b"HTTP/1.1 302 Found", location)
    }

    fn lacking(head: &str) -> ProbeError {
        let mut reader = ResponseReader::default().expecting("Welcome");
        reader.feed(format!("HTTP/1.1 {head}\r\n\r\n").as_bytes());
        reader.finish().expect_err("the body is empty")
    }

    #[test]
    fn each_kind_of_failure_has_its_remedy() {
        for (why, duty, expected) in [
            (redirect(b"/login"), None, "if the redirect to /login is intended"),
            (
                lacking("301 Moved\r\nLocation: https://a:b@shop/x?token=1"),
                None,
                "redirect to https://shop/x is",
            ),
            (error(ProbeErrorKind::Status(401)), Some("vip"), "if the status 401 is intended"),
            (error(ProbeErrorKind::Status(503)), None, "'villein services' shows whether backends"),
            (lacking("503 Busy"), None, "'villein services' shows whether backends"),
            (lacking("200 OK"), None, "correct \"contains\""),
            (lacking("200 OK\r\nContent-Encoding: identity"), None, "correct \"contains\""),
            (lacking("200 OK\r\nContent-Encoding: gzip"), None, "checks do not decompress"),
            (error(ProbeErrorKind::Tls), None, "tls_skip_verify"),
            (error(ProbeErrorKind::Lookup), None, "'getent hosts www.example'"),
            (error(ProbeErrorKind::Refused), None, "compare 'ss -lntp'"),
            (error(ProbeErrorKind::Unreachable), None, "the firewall"),
            (error(ProbeErrorKind::TimedOut), None, "the firewall"),
            (error(ProbeErrorKind::TimedOut), Some("vip"), "'villein duties -move=vip'"),
            (error(ProbeErrorKind::Other), Some("vip"), "compare 'ss -lntp'"),
        ] {
            let found = remedy(&rule(), &why, duty.map(str::as_bytes)).to_string();
            assert!(found.contains(expected), "{why:?}: {found}");
        }
    }

    proptest! {
        #[test]
        fn target_of_a_redirect_is_short_and_printable(start in "(https?:)?/{0,2}[a-z:@/]{0,9}", rest: Vec<u8>) {
            let why = redirect(&[start.into_bytes(), rest].concat());
            let text = remedy(&rule(), &why, None).to_string();
            prop_assert!(text.len() < 400 && !text.contains(char::is_control) && !text.contains('?'), "{}", text);
        }
    }
}
