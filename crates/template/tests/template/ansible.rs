//! Templates render the same text as in Ansible.

use crate::cases::{SMALL, read, whole};
use villein_template::{Template, Value};

#[test]
fn templates_render_expected_text() {
    let mut values: serde_json::Value = serde_json::from_str(&read("values.json")).expect("it is JSON");
    values["ansible_managed"] = "Ansible managed".into();
    let values = Value::from_serialize(values);
    let cases = SMALL.iter().map(|&(text, expected)| (text.to_owned(), expected.to_owned())).chain(whole());
    let wrong = cases.filter_map(|(text, expected)| {
        let filled = Template::compile(&text).and_then(|template| template.fill(&values, 100_000));
        let filled = filled.map_or_else(|fault| fault.to_string(), |filled| filled.text);
        (filled != expected).then(|| format!("{text}\ngives\n{filled}\nand not\n{expected}\n\n"))
    });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
}
