//! The result of a site check, as it travels among the details of a host's report.
//!
//! A detail is a title, a name and a text. Releases before 0.8 do not show this title. The name is `SITE` or `SITE:HOST`, and
//! the text is `up` or `down`. Invariant: no other code reads or writes that form.

use super::status_items::title;
use crate::limits::PROBLEM_TEXT;

const UP: &str = "up";
const DOWN: &str = "down";

/// One request of a site check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SiteRequest {
    /// The name of the check, which has no colon.
    pub site: String,
    /// The host of the site's duty that is asked; `None` for the URL as it is written.
    pub host: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteResult {
    pub request: SiteRequest,
    pub is_up: bool,
}

impl SiteResult {
    pub fn encode(&self) -> (String, String, String) {
        let SiteRequest { site, host } = &self.request;
        let name = match host {
            Some(host) => format!("{site}:{host}"),
            None => site.clone(),
        };
        (title::SITES.to_owned(), name, if self.is_up { UP } else { DOWN }.to_owned())
    }

    /// `None` for any other detail, and for a result that this release does not understand or would not store.
    pub fn decode((list, name, state): &(String, String, String)) -> Option<SiteResult> {
        if list != title::SITES || name.len() > PROBLEM_TEXT {
            return None;
        }

        let is_up = match state.as_str() {
            UP => true,
            DOWN => false,
            _ => return None,
        };
        let request = match name.split_once(':') {
            Some((site, host)) => SiteRequest { site: site.to_owned(), host: Some(host.to_owned()) },
            None => SiteRequest { site: name.clone(), host: None },
        };
        Some(SiteResult { request, is_up })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn detail(list: &str, name: &str, state: &str) -> (String, String, String) {
        (list.to_owned(), name.to_owned(), state.to_owned())
    }

    #[test]
    fn results_have_their_released_form() {
        for (name, state, host, is_up) in [("www", "up", None, true), ("www:a:b", "down", Some("a:b"), false)]
        {
            let request = SiteRequest { site: "www".to_owned(), host: host.map(str::to_owned) };
            assert_eq!(SiteResult { request, is_up }.encode(), detail("Sites", name, state));
        }
    }

    #[test]
    fn other_details_are_no_results() {
        let long = "x".repeat(PROBLEM_TEXT + 1);
        for other in
            [detail("Checks", "www", "up"), detail("Sites", "www", "slow"), detail("Sites", &long, "up")]
        {
            assert_eq!(SiteResult::decode(&other), None, "{other:?}");
        }
    }

    proptest! {
        #[test]
        fn result_round_trips(site in "[a-z.-]{1,9}", host in prop::option::of(".{0,9}"), is_up: bool) {
            let result = SiteResult { request: SiteRequest { site, host }, is_up };
            prop_assert_eq!(SiteResult::decode(&result.encode()), Some(result));
        }
    }
}
