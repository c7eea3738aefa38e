//! The layers of `model`, `agent` and `host`: a file imports only from its own layer and from those below.
//!
//! Paths are read from the text, which rustfmt has made regular. Unit tests may import anything.

/// Top-level modules of each layered crate, the lowest first.
const LAYERS: [(&str, &[&str]); 3] = [
    ("crates/model/src/", &["limits", "io", "text", VALUES, "render"]),
    (
        "crates/agent/src/",
        &[
            "limits",
            "io",
            "client",
            "cx",
            "features",
            "records",
            "monitor",
            "view",
            "problems",
            "ops",
            "api",
            "agent",
            "recording",
        ],
    ),
    (
        "crates/host/src/",
        &[
            "limits",
            "port",
            "event_loop",
            "inbox",
            "os",
            "fs",
            "net",
            "children",
            "preflight",
            "driver",
            "run",
            "conformance",
        ],
    ),
];

/// The layer of all top-level modules that the list does not name.
const VALUES: &str = "*";

/// The root of a crate, which exports items of all layers.
const ROOT: &str = "lib";

/// The layer whose directories do not import each other.
const FEATURES: &str = "features";

/// The one import from a higher layer: an action and an input carry a render's job and its outcome, as opaque values.
const OPAQUE: (&str, &str) = ("io/render.rs", "features::files::job");

/// The layer that never acts, and the types through which it could.
const PROBLEMS: &str = "problems";
const ACTING: [&str; 3] = ["mut Cx", "mut Outbox", "mut Features"];

/// Checks the imports of one file. `code` is its text before the tests.
pub(crate) fn check(name: &str, code: &str, problems: &mut Vec<String>) {
    let Some((file, layers)) =
        LAYERS.iter().find_map(|(root, layers)| Some((name.strip_prefix(root)?, layers)))
    else {
        return;
    };
    let module: Vec<&str> = file.trim_end_matches(".rs").split('/').filter(|part| *part != "mod").collect();
    if module[0] == ROOT {
        return;
    }
    let position = |layer: &str| layers.iter().position(|known| *known == layer);
    let rank = |layer: &str| position(layer).or(position(VALUES));
    let Some(own) = rank(module[0]) else {
        return problems
            .push(format!("{name}: belongs to no layer; move it, or add one in xtask/src/layers.rs"));
    };
    for (line, path) in paths(code, &module) {
        let why = match (path.first().and_then(|layer| rank(layer)), &module[..]) {
            (None, _) => "import it from the module that defines it",
            _ if file == OPAQUE.0 && path.join("::").starts_with(OPAQUE.1) => continue,
            (Some(other), _) if other > own => "it is in a higher layer",
            (_, [FEATURES, feature, ..])
                if path[0] == FEATURES && path.get(1).is_none_or(|other| other != feature) =>
            {
                "features do not import each other"
            }
            _ => continue,
        };
        problems.push(format!("{name}:{line}: imports {}: {why}", path.join("::")));
    }

    if module[0] == PROBLEMS {
        check_read_only(name, code, problems);
    }
}

/// Any client may ask for the problems at any time, so deriving them must have no effect.
fn check_read_only(name: &str, code: &str, problems: &mut Vec<String>) {
    for (line, text) in (1..).zip(code.lines()) {
        if let Some(access) = ACTING.iter().find(|access| text.contains(*access)) {
            problems.push(format!(
                "{name}:{line}: takes &{access}: problems never act; move this to records or ops"
            ));
        }
    }
}

/// Every path in `code` that begins with `crate` or `super`, made absolute, with its line.
fn paths(code: &str, module: &[&str]) -> Vec<(usize, Vec<String>)> {
    let code: Vec<&str> =
        code.lines().map(|line| if line.trim_start().starts_with("//") { "" } else { line }).collect();
    let code = code.join("\n");
    let mut found = Vec::new();
    for (at, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        if code[..at].ends_with(|before: char| before == ':' || is_word(before)) {
            continue;
        }
        for written in expand(&mut &code[at..]) {
            let ups = written.iter().take_while(|segment| *segment == "super").count();
            let base = if ups == 0 { &[] } else { &module[..module.len().saturating_sub(ups)] };
            let path =
                base.iter().map(|segment| (*segment).to_owned()).chain(written.into_iter().skip(ups.max(1)));
            found.push((code[..at].matches('\n').count() + 1, path.collect()));
        }
    }
    found
}

/// Consumes a path from the beginning of `text`, and expands its groups: `a::{b, c}` is `a::b` and `a::c`.
fn expand(text: &mut &str) -> Vec<Vec<String>> {
    if let Some(rest) = text.strip_prefix('{') {
        let mut all = Vec::new();
        *text = rest.trim_start();
        while !text.is_empty() && !text.starts_with('}') {
            all.extend(expand(text));
            // This skips an `as` too.
            let rest = text.trim_start_matches(|character| character != ',' && character != '}');
            *text = rest.trim_start_matches(',').trim_start();
        }
        *text = text.strip_prefix('}').unwrap_or_default();
        return all;
    }
    let (segment, rest) = text.split_at(text.find(|character| !is_word(character)).unwrap_or(text.len()));
    *text = rest.strip_prefix("::").unwrap_or(rest);
    let tails = if rest.starts_with("::") { expand(text) } else { vec![Vec::new()] };
    tails.into_iter().map(|tail| std::iter::once(segment.to_owned()).chain(tail).collect()).collect()
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(file: &str, code: &str) -> Vec<String> {
        let mut problems = Vec::new();
        check(&format!("crates/{file}"), code, &mut problems);
        problems
            .iter()
            .map(|problem| problem.split_once(".rs").expect("it names a file").1.to_owned())
            .collect()
    }

    #[test]
    fn imports_from_the_same_and_lower_layers_pass() {
        let code =
            "use super::check::Check;\nuse crate::{cx::Cx, features::health::Report};\n// crate::ops::View\n";
        assert_eq!(problems("agent/src/features/health/checks.rs", code), [""; 0]);
        assert_eq!(problems("agent/src/features/mod.rs", "use crate::features::dns;"), [""; 0]);
    }

    #[test]
    fn upward_imports_are_found_in_every_notation() {
        for code in [
            "\nuse crate::cx::Cx;",
            "\nuse crate::{\n    io::{render as r, outbox},\n    cx::Cx,\n};",
            "\nfn f(cx: &crate::cx::Cx<'_>) {}",
            "\nuse super::super::cx::Cx;",
        ] {
            assert_eq!(
                problems("agent/src/client/drain.rs", code),
                [":2: imports cx::Cx: it is in a higher layer"]
            );
        }
        assert_eq!(
            problems("host/src/fs/mod.rs", "use super::net::bind;"),
            [":1: imports net::bind: it is in a higher layer"]
        );
    }

    #[test]
    fn values_lie_between_text_and_render() {
        for (file, code, count) in [
            ("tags.rs", "use crate::{drain::DrainReason, text::escape};", 0),
            ("tags.rs", "use crate::render::Form;", 1),
            ("text/time.rs", "use crate::tags::SERVICES;", 1),
        ] {
            assert_eq!(problems(&format!("model/src/{file}"), code).len(), count, "{file}: {code}");
        }
    }

    #[test]
    fn records_and_problems_import_nothing_above_them() {
        for (file, code, count) in [
            ("records/history.rs", "use crate::problems::host;", 1),
            ("problems/sites.rs", "use crate::ops::status;", 1),
            ("problems/sites.rs", "use crate::view::View;", 0),
        ] {
            assert_eq!(problems(&format!("agent/src/{file}"), code).len(), count, "{file}: {code}");
        }
    }

    #[test]
    fn mutable_context_is_refused_only_in_problems() {
        let code = "fn read(cx: &Cx<'_>) {}\nfn act<'a>(cx: &'a mut Cx<'_>) {}";
        let expected = ":2: takes &mut Cx: problems never act; move this to records or ops";
        assert_eq!(problems("agent/src/problems/host/tls.rs", code), [expected]);
        assert_eq!(problems("agent/src/records/tls.rs", code), [""; 0]);
    }

    #[test]
    fn features_do_not_import_each_other() {
        for code in ["use crate::features::{dns, files};", "use super::files;"] {
            let expected = ":1: imports features::files: features do not import each other";
            assert_eq!(problems("agent/src/features/dns/mod.rs", code), [expected]);
        }
    }

    #[test]
    fn upward_imports_through_the_root_are_found() {
        for code in ["use crate::Agent;", "use crate::replay::Replay;"] {
            assert_eq!(problems("agent/src/io/mod.rs", code).len(), 1, "{code}");
        }
        assert_eq!(problems("agent/src/loose.rs", "").len(), 1);
    }
}
