//! The problems of the backends that this host's generated files list.
//!
//! Invariant: a backend is in at most one warning of each kind, however many files list it. The sentences omit this host's name,
//! so that `status` folds the equal warnings of several load balancers into one, and names them all.

use std::collections::BTreeSet;

use crate::cx::Cx;
use crate::features::files::Backend;
use crate::monitor::backends::{Failure, is_expected};
use crate::view::View;
use villein_config::entry::file::Probing;
use villein_core::text::Text;
use villein_model::limits::{PROBLEM_BACKENDS, PROBLEM_NAMES};
use villein_model::problem::{Age, Code, Problem, listed};
use villein_model::text::escape;
use villein_model::{mysql, remedy};

pub(super) fn problems(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let mut all: Vec<Problem> =
        view.backends.banning().take(PROBLEM_NAMES).map(|backend| of_ban(backend, cx)).collect();

    let unreachable = view.backends.unreachable(cx);
    let mut seen = BTreeSet::new();
    for (path, probing, backends) in view.features.files.report().backends() {
        let mut failing = Vec::new();
        let mut databases = Vec::new();
        for backend in backends.iter().filter(|backend| seen.insert(*backend)) {
            if let Some(failure) = unreachable.get(&backend) {
                failing.push((backend, *failure));
            }
            if probing == Probing::Repeated && backend.addr.port() == mysql::PORT && is_expected(backend, cx)
            {
                databases.push(backend);
            }
        }

        let found = [of_unreachable(&failing, cx), of_databases(&databases)];
        all.extend(found.into_iter().flatten().map(|problem| problem.of(&path)));
    }
    all
}

fn of_unreachable(failing: &[(&Backend, &Failure)], cx: &Cx<'_>) -> Option<Problem> {
    let (first, Failure { why, .. }) = failing.first()?;
    let since = failing.iter().map(|(_, failure)| failure.since).min()?;

    let what = format!("cannot reach {}", named(failing.iter().map(|(backend, _)| *backend)));
    let remedy = remedy::unreachable_backend(first.addr.port());
    let mut problem = Problem::new(Code::BackendUnreachable, &what, remedy);
    problem.backends = failing.iter().map(|(backend, _)| backend.addr).take(PROBLEM_BACKENDS).collect();
    Some(problem.because(why).aged(Age::lasting(since, cx.clock.now)))
}

/// The configuration does not show the ports of other hosts, so `validate` cannot give this warning as it does for checks.
fn of_databases(databases: &[&Backend]) -> Option<Problem> {
    if databases.is_empty() {
        return None;
    }
    let what = format!("probes {} by only connecting", named(databases.iter().copied()));
    let why = "MySQL bans all clients on that host after 100 such connections (max_connect_errors)";
    Some(Problem::new(Code::BackendMayBan, &what, remedy::probed_mysql()).because(why))
}

fn of_ban(backend: &Backend, cx: &Cx<'_>) -> Problem {
    let why = format!(
        "MySQL at {} refuses all clients at {} after too many connections without a login",
        backend.addr,
        cx.settings.node.addr.ip()
    );
    let name = backend.instance.clone().unwrap_or_else(|| escape::line(&backend.host).into_owned());
    Problem::new(Code::InstanceBansHost, "has banned the host that checks it", remedy::probed_mysql())
        .because(&why)
        .of(name)
}

fn named<'a>(backends: impl Iterator<Item = &'a Backend>) -> String {
    let name = |backend: &Backend| format!("{} at {}", escape::line(&backend.host), backend.addr).into();
    listed(&backends.map(name).collect::<Vec<Text>>())
}
