//! Ordinary templates stay within the limits in a large cluster.

use crate::members::{STEPS, fill};

#[test]
fn five_thousand_members_are_within_the_limits() {
    let collected = |first: &str, next: &str| {
        let each = format!("{{% for m in members %}}{{% set ns.x = {next} %}}{{% endfor %}}");
        format!("{{% set ns = namespace(x={first}) %}}{each}{{{{ ns.x | length }}}}")
    };
    for (text, end) in [
        (collected("''", "ns.x ~ 'server ' ~ m.name ~ ' ' ~ m.addr ~ ':80 check\n'"), ""),
        (collected("[]", "ns.x + [m]"), "5000"),
        (collected("{}", "ns.x | combine({m.name: m.addr})"), "5000"),
        (collected("[]", "ns.x if m.tags.role in ns.x else ns.x + [m.tags.role]"), "10"),
        ("{% for m in members %}{{ members | length }}{{ m == members | last }}{{ members[loop.index0].name | word }}{% endfor %}".to_owned(), "5000Trueweb4999.example.internal"),
        ("{% for role, all in members | groupby('tags.role') %}{{ members | selectattr('tags.role', 'eq', role) | sort(attribute='addr') | length }}{% endfor %}".to_owned(), "500500"),
        ("{{ members | to_nice_yaml }}{{ members | to_nice_json | indent }}".to_owned(), "]"),
    ] {
        let filled = fill(&text, 5000, STEPS).unwrap_or_else(|fault| panic!("{text}: {fault}"));
        assert!(filled.ends_with(end), "{text}");
    }
}
