//! A dry run shows exactly the files that the agent then writes, and leaves no trace.

use super::{Site, configure, files_of, reload, write};
use crate::support::host::{Host, succeeds, villein};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../dist/examples");

/// Random edits of each example.
const EDITS: usize = 4;

/// The entries of all shipped examples that generate a file, each with its template.
fn examples() -> Vec<(Value, String)> {
    let mut all = Vec::new();
    for path in json_files(Path::new(EXAMPLES)) {
        // Their entries work only in pairs, and with a store. The system test of sites has both.
        if path.with_file_name("").ends_with("sites") {
            continue;
        }

        let text = fs::read_to_string(&path).expect("it is listed");
        let lines: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        let settings: Value =
            serde_json::from_str(&lines.join("\n")).unwrap_or_else(|_| panic!("{}", path.display()));

        for entry in settings["files"].as_array().into_iter().flatten() {
            let template = entry["template"].as_str().map(|installed| {
                let name = Path::new(installed).file_name().expect("it has one");
                let beside = fs::read_to_string(path.with_file_name(name));
                beside.or_else(|_| fs::read_to_string(Path::new(EXAMPLES).join(name))).expect("it is shipped")
            });
            let mut entry = entry.clone();
            // Some get the key that they need under `hardening.conf`, so that their files have a revision.
            if path.with_file_name("").ends_with("services") {
                entry["loaded"] = "cat DIR/lb.cfg".into();
            }
            all.push((entry, template.unwrap_or_default()));
        }
    }
    all
}

fn json_files(directory: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for path in fs::read_dir(directory).expect("it exists").map(|entry| entry.expect("it is listed").path()) {
        if path.is_dir() {
            all.extend(json_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "json") {
            all.push(path);
        }
    }
    all.sort();
    all
}

#[derive(Clone, Debug)]
struct Edit {
    /// A key of the entry, and its new value.
    key: (&'static str, Value),
    /// A replacement in the template.
    text: (&'static str, &'static str),
    /// The settings of the load balancer's own host, which its files can list.
    own: Value,
}

/// A revision is drawn when its file is written, so no preview can know it.
fn without_revision(text: &str) -> String {
    let is_revision = |word: &&str| {
        let digits = word.strip_prefix("villein-").unwrap_or_default();
        digits.len() == 16 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    text.split([' ', ';', '\n'])
        .find(is_revision)
        .map_or(text.to_owned(), |word| text.replace(word, "REVISION"))
}

fn edits() -> impl Strategy<Value = Edit> {
    let keys = vec![
        ("service", json!("web")),
        ("service", json!("wbe")),
        ("tags", json!({"role": "web"})),
        ("tags", json!({"role": "db"})),
        ("name", json!("web.*")),
        ("at_least", json!(0)),
        ("at_least", json!(2)),
    ];
    let texts = vec![
        ("web", "wbe"),
        ("host.name", "host.addr"),
        ("{% endfor", "# {{ self.tags.role }}\n{% endfor"),
        ("80", "81"),
    ];
    let own = vec![
        json!({}),
        json!({"tags": {"role": "web", "port": "81"}}),
        json!({"services": [{"name": "web", "port": 81, "check": "true"}]}),
        json!({"services": [{"name": "web", "id": "second", "port": 82, "check": "none"}]}),
        json!({"services": [{"name": "api", "port": 83, "check": "false"}]}),
    ];
    (prop::sample::select(keys), prop::sample::select(texts), prop::sample::select(own))
        .prop_map(|(key, text, own)| Edit { key, text, own })
}

/// Returns whether the file was written.
#[track_caller]
fn preview_and_apply(lb: &Host, entry: &Value, template: &str, own: &Value) -> bool {
    let mut entry = entry.clone();
    entry["path"] = "DIR/lb.cfg".into();
    entry["check"] = "test -f {}".into();
    entry["reload"] = "echo >>DIR/reloads".into();
    if !template.is_empty() {
        entry["template"] = "DIR/lb.j2".into();
        write(lb, "lb.j2", template);
    }
    let mut settings = own.clone();
    settings["files"] = json!([entry]);
    configure(lb, &settings);

    let traces = || (files_of(lb), succeeds(lb, "config"));
    let before = traces();
    let printed = villein(lb, "reload -dry-run -force -format=json");
    let preview: Value = serde_json::from_str(&printed.stdout).unwrap_or_else(|_| panic!("{printed:?}"));
    assert_eq!(traces(), before, "{settings}");

    // Some keys do not go with some formats.
    if preview["result"] == "invalid" {
        return false;
    }

    let (old, file) = (lb.dir.read("lb.cfg"), &preview["files"][0]);
    reload(lb, "-force", (file["state"] == "failed").into());
    let (written, shown) = (lb.dir.read("lb.cfg"), file["contents"].as_str().unwrap_or(&old));
    assert_eq!(without_revision(&written), without_revision(shown), "{settings}\n{preview:#}");
    file["contents"].is_string()
}

#[test]
fn dry_run_equals_the_written_file_for_all_examples_and_edits_of_them() {
    let site = Site::new(221);
    let examples = examples();
    assert!(examples.len() >= 7, "{examples:?}");

    let mut runner = TestRunner::deterministic();
    let mut written = 0;
    for (entry, template) in &examples {
        // A hosts file keeps what it finds, so each example begins without one.
        configure(&site.lb, &json!({}));
        reload(&site.lb, "-force", 0);
        let _ = fs::remove_file(site.lb.dir.path("lb.cfg"));
        assert!(preview_and_apply(&site.lb, entry, template, &json!({})), "{entry}");

        for _ in 0..EDITS {
            let Edit { key, text, own } =
                edits().new_tree(&mut runner).expect("nothing is filtered").current();
            let mut entry = entry.clone();
            entry[key.0] = key.1;
            written +=
                usize::from(preview_and_apply(&site.lb, &entry, &template.replace(text.0, text.1), &own));
        }
    }
    assert!(written >= examples.len(), "only {written} edits have changed a file");
}
