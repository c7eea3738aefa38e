//! Finds the commands and routes that have no row.
//!
//! They are defined by a macro's rows and by the arms of a `match`, which no program can list at run time. So this reads
//! their source.

use super::row::{Row, Step};
use super::rows;
use super::testbed::Topology;
use crate::figures::Figures;

const COMMANDS: &str = include_str!("../../../../cli/src/args.rs");
const HTTP_ROUTES: &str = include_str!("../../../../agent/src/api/http/routes.rs");
const CONSUL_ROUTES: &str = include_str!("../../../../agent/src/api/consul/routes.rs");
const STORE_ROUTES: &str = include_str!("../../../../agent/src/api/consul/store/mod.rs");

/// What cannot be timed, with the reason.
const UNTIMED: [(&str, &str); 1] = [("compose", "it needs Docker, whose own work would dominate")];

/// The parts of a route's path that stand for any one part, and for any further parts.
const ANY: &str = "*";
const REST: &str = "**";

type Route = Vec<&'static str>;

/// Adds a note for each command or route that has no row.
pub(super) fn add_notes(figures: &mut Figures) {
    for name in uncovered(&all_rows()) {
        let reason = UNTIMED.iter().find(|(untimed, _)| *untimed == name).map(|(_, reason)| *reason);
        figures.note(format!("{name} is not timed: {}.", reason.unwrap_or("it lacks a row")));
    }
}

fn all_rows() -> Vec<Row> {
    [rows(Topology::New), rows(Topology::Small)].concat()
}

/// The commands and routes that none of these rows times.
fn uncovered(rows: &[Row]) -> Vec<String> {
    let (mut commands, mut http, mut consul) = (Vec::new(), Vec::new(), Vec::new());
    for row in rows {
        match row.step {
            Step::Command(line) | Step::Diagnosis(line) | Step::Follow(line) => {
                commands.extend(line.split(' ').next());
            }
            Step::Start(..) => commands.push("agent"),
            Step::Http(request) | Step::Stream(request) => http.extend(path(request, "/")),
            Step::Consul(request) => consul.extend(path(request, "/v1/")),
            _ => {}
        }
    }

    let consul_routes = [
        routes(CONSUL_ROUTES, "\nfn route("),
        routes(STORE_ROUTES, " fn next("),
        routes(STORE_ROUTES, "\nfn of_session("),
    ];
    let mut names: Vec<String> =
        command_names().filter(|name| !commands.contains(name)).map(str::to_owned).collect();
    names.extend(unreached(&routes(HTTP_ROUTES, "\nfn route("), &http, "HTTP /"));
    names.extend(unreached(&consul_routes.concat(), &consul, "Consul /v1/"));
    names
}

fn command_names() -> impl Iterator<Item = &'static str> {
    let rows = body(COMMANDS, "\ncommands! {").lines();
    rows.filter_map(|row| row.split_once(" = \"")?.1.strip_suffix("\","))
}

/// The item at the top level of a file that begins with `head`.
fn body(source: &'static str, head: &str) -> &'static str {
    let body = source.split_once(head).and_then(|(_, rest)| rest.split_once("\n}\n"));
    body.unwrap_or_else(|| panic!("'{}' has moved", head.trim())).0
}

/// The slice patterns in a function that begin with a literal, in their order. One with `|` gives several routes.
fn routes(source: &'static str, head: &str) -> Vec<Route> {
    let body = body(source, head);
    let mut found = Vec::new();
    for (start, _) in body.match_indices('[') {
        let inside = &body[start + 1..];
        // The parameters of a route are a borrowed array.
        let is_pattern = inside.trim_start_matches('b').starts_with('"') && !body[..start].ends_with('&');
        if is_pattern && let Some((pattern, _)) = inside.split_once(']') {
            found.extend(expand(pattern));
        }
    }
    assert!(!found.is_empty(), "'{}' no longer matches paths", head.trim());
    found
}

fn expand(pattern: &'static str) -> Vec<Route> {
    let mut routes = vec![Route::new()];
    for element in pattern.split(',') {
        let choices: Vec<&'static str> = if element.contains('"') {
            element.split('"').skip(1).step_by(2).collect()
        } else if element.ends_with("..") {
            vec![REST]
        } else {
            vec![ANY]
        };

        let mut longer = Vec::new();
        for route in &routes {
            longer.extend(choices.iter().map(|choice| [&route[..], &[*choice][..]].concat()));
        }
        routes = longer;
    }
    routes
}

/// The parts of a request's path after `prefix`.
fn path(request: &'static str, prefix: &str) -> Option<Vec<&'static str>> {
    let path = request.split([' ', '?']).nth(1)?.strip_prefix(prefix)?;
    Some(path.split('/').collect())
}

/// The names of the routes that none of these paths reaches. As in a `match`, a path reaches the first that fits.
fn unreached(routes: &[Route], paths: &[Vec<&str>], prefix: &str) -> Vec<String> {
    let reached: Vec<&Route> =
        paths.iter().filter_map(|path| routes.iter().find(|route| fits(route, path))).collect();
    let others = routes.iter().filter(|route| !reached.contains(route));
    others.map(|route| format!("{prefix}{}", route.join("/"))).collect()
}

fn fits(route: &[&str], path: &[&str]) -> bool {
    match (route, path) {
        ([REST], _) | ([], []) => true,
        ([expected, route @ ..], [part, path @ ..]) => {
            (*expected == ANY || expected == part) && fits(route, path)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_and_route_has_row_or_reason() {
        assert_eq!(
            uncovered(&all_rows()),
            UNTIMED.map(|(name, _)| name),
            "add a row, or a reason to UNTIMED"
        );
    }

    #[test]
    fn removed_row_is_noticed() {
        for (row, name) in [
            ("keygen", "keygen"),
            ("HTTP GET /v1/voters", "HTTP /v1/voters"),
            ("Consul GET /v1/agent/service/db", "Consul /v1/agent/service/*/**"),
            ("Consul PUT /v1/txn", "Consul /v1/txn"),
            ("Consul GET /v1/session/list", "Consul /v1/session/list"),
        ] {
            let mut rows = all_rows();
            rows.retain(|other| other.name != row);
            assert!(uncovered(&rows).iter().any(|uncovered| uncovered == name), "{row}");
        }
    }
}
