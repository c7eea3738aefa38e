//! Parses the entries of `site_checks`.

use super::check::{CheckRule, CheckTarget, Method};
use super::http_check::HttpCheck;
use super::service::require_http;
use super::{Entries, Entry, entries};
use crate::diagnostic::Diagnostic;
use crate::raw::RawSiteCheck;
use std::collections::BTreeSet;
use villein_core::text::Text;
use villein_model::limits::{SITE_CHECKS, TAGGED_SITE_CHECKS};
use villein_model::service::is_name;
use villein_model::service::sites::SiteName;

/// The default of `every` and of `timeout`, in nanoseconds. Three failures then outlast a failover.
const CHECK_TIME: i64 = 5_000_000_000;

const NO_URL: &str = "must be a URL with the address and port that clients use, and without credentials or spaces, such as \"http://10.0.0.100/\"";

#[derive(Clone, Debug, PartialEq)]
pub struct SiteCheck {
    /// It has the site's name, and a URL with a host.
    pub rule: CheckRule,
    /// The duty whose hosts get the same request.
    pub duty: Option<Text>,
    /// The tag in which instances name its sites. With one, the rule is an HTTP check without the header `Host`.
    pub tag: Option<Text>,
}

impl SiteCheck {
    /// The check of one site that its tag names. It connects to the same address.
    #[must_use]
    pub fn of_site(&self, site: &SiteName) -> SiteCheck {
        let mut check = self.clone();
        check.rule.name = site.to_string();
        if let Method::Http(_, http) = &mut check.rule.method {
            http.set_host(site);
        }
        check
    }
}

impl Entry for RawSiteCheck {
    const LIST: &'static str = "site_checks";
    const NOUN: &'static str = "site check";

    fn id(&self) -> Option<Text> {
        self.name.clone()
    }
}

pub fn all(list: &[RawSiteCheck]) -> Entries<SiteCheck> {
    let mut all = entries(list, parse);
    if list.len() > SITE_CHECKS {
        let reason = format!("has more than {SITE_CHECKS} entries: move some to another host");
        all.errors.push(Diagnostic::fatal(RawSiteCheck::LIST, reason));
    }

    let mut tags = BTreeSet::new();
    for (at, spec) in list.iter().enumerate() {
        if spec.tag.as_ref().is_some_and(|tag| !tag.is_empty() && !tags.insert(tag)) {
            let reason = "is the tag of another site check, and a site can have only one: remove one of them";
            all.errors.push(Diagnostic::fatal(format!("{}[{at}].tag", RawSiteCheck::LIST), reason));
        }
    }
    if tags.len() > TAGGED_SITE_CHECKS {
        let reason =
            format!("has more than {TAGGED_SITE_CHECKS} entries with a tag: move some to another host");
        all.errors.push(Diagnostic::fatal(RawSiteCheck::LIST, reason));
    }
    all
}

pub fn parse(spec: &RawSiteCheck) -> Result<SiteCheck, Diagnostic> {
    let given = |text: &Option<Text>| text.clone().filter(|text| !text.is_empty());
    let name = given(&spec.name).ok_or_else(|| Diagnostic::missing("name", "is missing"))?;
    if !is_name(&name) {
        return Err(Diagnostic::fatal(
            "name",
            "is not a valid name: write letters, digits, '-', '_' and '.'",
        ));
    }

    let check = given(&spec.check).ok_or_else(|| Diagnostic::missing("check", NO_URL))?;
    let method = match Method::of_host(&check) {
        Ok(Method::Http(url, _)) if !url.host.is_empty() => {
            Method::Http(url, HttpCheck::new(&spec.headers, spec.statuses.as_ref())?)
        }
        Ok(Method::Tcp(url)) if !url.host.is_empty() => Method::Tcp(url),
        // The hints of other checks suggest URLs without a host.
        _ => return Err(Diagnostic::fatal("check", NO_URL)),
    };

    let tag = given(&spec.tag);
    if tag.is_some() {
        require_free_host(&method)?;
    }

    let timing =
        [spec.every_ns.or(Some(CHECK_TIME)), spec.timeout_ns.or(Some(CHECK_TIME)), spec.failures, None];
    let mut rule = CheckRule::new(CheckTarget::Host, name.to_string(), method, timing)?;
    rule.options.tls_skip_verify = spec.tls_skip_verify == Some(true);
    rule.options.shows_redirects = matches!(rule.method, Method::Http(..));
    rule.options.expected_text = spec.contains.as_ref().map_or_default(Text::to_string);
    require_http(&spec.headers, spec.statuses.as_ref(), std::slice::from_ref(&rule))?;
    Ok(SiteCheck { rule, duty: given(&spec.duty), tag })
}

/// The sites of a tag differ only in the name that their requests ask for.
fn require_free_host(method: &Method) -> Result<(), Diagnostic> {
    match method {
        Method::Http(_, http) if http.has_host() => Err(Diagnostic::fatal(
            "headers",
            "cannot set Host beside 'tag', which names each site: remove one of them",
        )),
        Method::Http(..) => Ok(()),
        _ => Err(Diagnostic::fatal(
            "tag",
            "needs a request with a host name: begin 'check' with http:// or https://",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decoder::decode;

    #[test]
    fn site_check_needs_a_name_and_a_url_with_a_host() {
        for (keys, expected) in [
            (r#""name": "www", "check": "https://10.0.0.100/", "duty": "vip""#, None),
            (r#""name": "db", "check": "tcp://db.example:5432""#, None),
            (r#""check": "http://10.0.0.100/""#, Some("name")),
            (r#""name": "a:b", "check": "http://10.0.0.100/""#, Some("name")),
            (r#""name": "www""#, Some("check")),
            (r#""name": "all", "check": "https://10.0.0.100/", "tag": "site""#, None),
            (r#""name": "all", "check": "tcp://10.0.0.100:443", "tag": "site""#, Some("tag")),
            (
                r#""name": "all", "check": "http://lb/", "tag": "site", "headers": {"host": "a"}"#,
                Some("headers"),
            ),
            (r#""name": "www", "check": "http://:80/""#, Some("check")),
            (r#""name": "www", "check": "curl http://10.0.0.100/""#, Some("check")),
            (r#""name": "www", "check": "tcp://10.0.0.100:80", "statuses": "200""#, Some("statuses")),
        ] {
            let json = format!(r#"{{"site_checks": [{{{keys}}}]}}"#);
            let file = decode(json.as_bytes()).expect("the types are right").file;
            assert_eq!(
                parse(&file.site_checks[0]).err().map(|error| error.key).as_deref(),
                expected,
                "{keys}"
            );
        }
    }
}
