//! Chooses the remedy for a site check that fails, for `site-down` and for the preview of a reload.
//!
//! A driver reports the failure of a probe only as text, so its kind is read from that, here and nowhere else.
//! Invariant: the kind decides nothing but the remedy, and an unknown text gets the general one.

use villein_config::entry::check::{CheckRule, Method};
use villein_model::io::http_response::{COMPRESSED, LACKING_END, LACKING_START, REDIRECTS_TO};
use villein_model::io::probe::PROBE_REFUSED;
use villein_model::remedy::{self, Remedy};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure<'a> {
    Redirect {
        target: &'a str,
    },
    /// The check does not accept this status.
    Status(u16),
    MissingText,
    CompressedText,
    Tls,
    Lookup,
    Refused,
    /// Nothing answers in time, or there is no route.
    Silence,
    Other,
}

/// `answering_duty` is the site's duty, if some of its hosts answer at their own addresses.
pub(crate) fn remedy(rule: &CheckRule, why: &str, answering_duty: Option<&[u8]>) -> Remedy {
    let (Method::Http(url, _) | Method::Tcp(url)) = &rule.method else {
        unreachable!("a site check has a URL")
    };
    match (Failure::of(rule, why), answering_duty) {
        (Failure::Refused | Failure::Silence, Some(duty)) => {
            remedy::unreachable_site_address(remedy::argument(duty))
        }
        (Failure::Redirect { target }, _) => remedy::redirecting_site(target),
        (Failure::Status(500..), _) => remedy::erring_site(),
        (Failure::Status(status), _) => remedy::refusing_site(status),
        (Failure::MissingText, _) => remedy::site_without_text(),
        (Failure::CompressedText, _) => remedy::compressed_site(),
        (Failure::Tls, _) => remedy::site_with_tls_error(),
        (Failure::Lookup, _) => remedy::unresolved_site(remedy::argument(url.host.as_bytes())),
        (Failure::Silence, None) => remedy::silent_site(),
        (Failure::Refused | Failure::Other, _) => remedy::failing_site(),
    }
}

impl<'a> Failure<'a> {
    fn of(rule: &CheckRule, why: &'a str) -> Failure<'a> {
        // The rest of a status line is the server's text, so a response must be recognised first.
        if let Method::Http(_, http) = &rule.method
            && let Some(status) = status_in(why)
        {
            return match why.rsplit_once(REDIRECTS_TO) {
                Some((_, target)) if (300..400).contains(&status) => Failure::Redirect { target },
                _ if !why.contains(LACKING_END) || !http.accepts(status) => Failure::Status(status),
                _ if why.contains(COMPRESSED) => Failure::CompressedText,
                _ => Failure::MissingText,
            };
        }

        if why.starts_with("TLS: ") {
            Failure::Tls
        } else if why.starts_with("lookup ") {
            Failure::Lookup
        } else if why.ends_with(PROBE_REFUSED) {
            Failure::Refused
        } else if ["timed out", "unreachable", "no route to host"].iter().any(|words| why.contains(words)) {
            Failure::Silence
        } else {
            Failure::Other
        }
    }
}

/// The status with which a reason begins. An address such as `192.0.2.1:80` has none.
fn status_in(why: &str) -> Option<u16> {
    let word = why.strip_prefix(LACKING_START).unwrap_or(why).split([' ', ',', ';']).next()?;
    word.parse().ok().filter(|status| (100..600).contains(status))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use villein_config::decoder::decode;
    use villein_config::entry::site_check;
    use villein_model::io::http_response::{ResponseReader, redirect_note};

    fn rule() -> CheckRule {
        let file = decode(br#"{"site_checks": [{"name": "www", "check": "http://www.example/"}]}"#);
        site_check::parse(&file.expect("the types are right").file.site_checks[0]).expect("it is valid").rule
    }

    fn lacking(head: &str) -> String {
        let mut reader = ResponseReader::default().expecting("Welcome");
        reader.feed(format!("HTTP/1.1 {head}\r\n\r\n").as_bytes());
        reader.finish().expect_err("the body is empty")
    }

    #[test]
    fn each_kind_of_failure_has_its_remedy() {
        for (why, duty, expected) in [
            ("302 Found; it redirects to /login", None, "if the redirect to /login is intended"),
            (
                &lacking("301 Moved\r\nLocation: https://a:b@shop/x?token=1"),
                None,
                "redirect to https://shop/x is",
            ),
            ("401 timed out", Some("vip"), "if the status 401 is intended"),
            ("503 Service Unavailable", None, "'villein services' shows whether backends"),
            (&lacking("503 Busy"), None, "'villein services' shows whether backends"),
            (&lacking("200 OK"), None, "correct \"contains\""),
            (&lacking("200 OK\r\nContent-Encoding: identity"), None, "correct \"contains\""),
            (&lacking("200 OK\r\nContent-Encoding: gzip"), None, "checks do not decompress"),
            ("TLS: the server's certificate has expired; renew it", None, "tls_skip_verify"),
            ("lookup www.example: no such host", None, "'getent hosts www.example'"),
            ("192.0.2.1:80: connection refused", None, "compare 'ss -lntp'"),
            ("192.0.2.1:80: no route to host", None, "the firewall"),
            ("timed out after 5s", None, "the firewall"),
            ("timed out after 5s", Some("vip"), "'villein duties -move=vip'"),
            ("the response is not HTTP", Some("vip"), "compare 'ss -lntp'"),
        ] {
            let found = remedy(&rule(), why, duty.map(str::as_bytes)).to_string();
            assert!(found.contains(expected), "{why}: {found}");
        }
    }

    proptest! {
        #[test]
        fn target_of_a_redirect_is_short_and_printable(start in "(https?:)?/{0,2}[a-z:@/]{0,9}", rest: Vec<u8>) {
            let note = redirect_note(b"HTTP/1.1 302 Found", &[start.into_bytes(), rest].concat());
            let text = remedy(&rule(), &format!("302 Found{note}"), None).to_string();
            prop_assert!(text.len() < 400 && !text.contains(char::is_control) && !text.contains('?'), "{}", text);
        }
    }
}
