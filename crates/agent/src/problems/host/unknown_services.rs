//! The services that this host's templates read although no host offers them. [`services`](crate::problems::cluster::services) reports those
//! without which a file has lost its instances.

use std::collections::{BTreeMap, BTreeSet};

use crate::cx::Cx;
use crate::view::View;
use villein_core::text::Text;
use villein_model::limits::REPORT_PROBLEMS;
use villein_model::problem::{Code, Dependency, Problem, listed};
use villein_model::remedy;
use villein_model::text::suggest::is_typing_error;

/// The example templates of releases before 0.8 read this service, and most of their copies never use it.
const UNUSED_IN_EXAMPLES: &str = "api";

/// A warning for each file with a name that looks misspelled, and one note for the other names.
pub(super) fn problems(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    if cx.stale_services().is_some() {
        return Vec::new();
    }

    let files = view.features.files.report();

    // Each name is compared with all services, so it is looked at only once, and their number is bounded.
    let mut readers = BTreeMap::<&str, Vec<&str>>::new();
    for (path, name) in files.unknown_services() {
        readers.entry(name).or_default().push(path);
    }

    let mut misspelled = BTreeMap::<&str, Vec<(&str, &str)>>::new();
    let mut others = BTreeSet::new();
    for (name, paths) in readers.into_iter().take(REPORT_PROBLEMS) {
        let similar = similar_services(name, cx);
        for path in paths {
            // A template that reads both names tells them apart, as with `api-v1` and a future `api-v2`.
            match similar.iter().find(|other| !files.reads_service(path, other)) {
                // The render has a warning of its own for this mistake.
                Some(meant) if *meant == name.replace('_', "-") => {}
                Some(meant) => misspelled.entry(path).or_default().push((name, meant)),
                None => _ = others.insert(Text::from(name)),
            }
        }
    }

    let mut all: Vec<Problem> = misspelled.iter().map(|(path, names)| of_misspelled(path, names)).collect();
    if !others.is_empty() {
        let what = format!("a template reads {}, which no host offers", listed(&Vec::from_iter(others)));
        all.push(Problem::new(Code::ServiceNotOffered, &what, remedy::unoffered_service()));
    }
    all
}

fn similar_services<'a>(name: &str, cx: &Cx<'a>) -> Vec<&'a str> {
    if name == UNUSED_IN_EXAMPLES {
        return Vec::new();
    }
    cx.services
        .counts()
        .iter()
        .map(|count| count.name().0)
        .filter(|other| is_typing_error(name, other))
        .collect()
}

/// `names` has each unknown name with the one that was probably meant.
fn of_misspelled(path: &str, names: &[(&str, &str)]) -> Problem {
    let unknown: Vec<Text> = names.iter().map(|(name, _)| Text::from(*name)).collect();
    let meant: Vec<Text> = names.iter().map(|(_, meant)| format!("'{meant}'").into()).collect();
    let what =
        format!("{path} reads {}, which no host offers; did you mean {}?", listed(&unknown), listed(&meant));

    // The name may be right, and its last host may only be rebooting.
    let dependencies = names.iter().map(|(name, _)| Dependency::Service((*name).to_owned()));
    Problem::new(Code::FileServiceMisspelled, &what, remedy::misspelled_service())
        .of(path)
        .depending_on(dependencies)
}
