//! The problems of the sites that this host's generated files route.
//!
//! Invariant: a file has at most two problems of each kind, however many sites it has. The sentences omit this host's name, so
//! that `status` folds the equal problems of several load balancers into one.

use std::collections::BTreeMap;
use std::path::Path;

use crate::cx::Cx;
use crate::view::View;
use villein_config::entry::file::FileRule;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::problem::{Code, Problem, Severity, listed};
use villein_model::remedy::{self, argument};
use villein_model::render::sites::SiteFault;

/// Time for which a site may lack its certificate, or have two services, before that is a warning. A site is added, removed or
/// handed over in two steps.
const SITE_IN_TRANSITION: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Malformed,
    SeveralServices,
    NoCertificate,
}

pub(super) fn problems(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let now = cx.clock.now;
    let mut all = Vec::new();
    for (path, faults) in view.features.files.report().site_faults() {
        let mut groups = BTreeMap::<(Kind, Severity), Vec<&SiteFault>>::new();
        for (fault, &since) in faults {
            let kind = kind(fault);
            let may_pass = kind != Kind::Malformed && now.since(since) < SITE_IN_TRANSITION;
            let severity = if may_pass { Severity::Info } else { Severity::Warning };
            groups.entry((kind, severity)).or_default().push(fault);
        }

        for ((_, severity), faults) in groups {
            all.push(of_group(&path, &faults, cx).with_severity(severity));
        }
    }
    all
}

fn kind(fault: &SiteFault) -> Kind {
    match fault {
        SiteFault::Malformed { .. } => Kind::Malformed,
        SiteFault::SeveralServices { .. } => Kind::SeveralServices,
        SiteFault::NoCertificate { .. } => Kind::NoCertificate,
    }
}

/// Describes the first of these faults, and names the sites of the others.
fn of_group(path: &str, faults: &[&SiteFault], cx: &Cx<'_>) -> Problem {
    let (first, others) = faults.split_first().expect("a group has a fault");
    let remedy = match first {
        SiteFault::Malformed { .. } => remedy::malformed_site(),
        SiteFault::SeveralServices { .. } => remedy::shared_site(),
        SiteFault::NoCertificate { directory, site } => {
            let key = [prefix_of(directory, cx), site.as_str().as_bytes()].concat();
            remedy::site_without_certificate(argument(&key))
        }
    };

    let others: Vec<Text> = others.iter().map(|fault| site_of(fault)).collect();
    let also = if others.is_empty() { String::new() } else { format!(" (also {})", listed(&others)) };
    Problem::new(Code::FileContents, &format!("{path} {first}{also}"), remedy).of(path)
}

fn site_of(fault: &SiteFault) -> Text {
    match fault {
        SiteFault::Malformed { text, .. } => format!("'{text}'").into(),
        SiteFault::SeveralServices { site, .. } | SiteFault::NoCertificate { site, .. } => {
            site.as_str().into()
        }
    }
}

/// The prefix of the keys that this directory mirrors. It is empty if a reload has just removed that entry.
fn prefix_of<'a>(directory: &str, cx: &'a Cx<'_>) -> &'a [u8] {
    let entry = cx.settings.dynamic.files.iter().find(|rule| rule.plan.path == Path::new(directory));
    entry.and_then(FileRule::prefix).map_or_default(Text::as_bytes)
}
