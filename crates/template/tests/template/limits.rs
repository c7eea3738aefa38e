//! Extreme templates end with an error that names their limit.

use crate::members::{STEPS, fill};
use villein_template::{Cause, Fault};

/// A template that starts with `first`, and replaces it with `next` again and again.
fn repeated(first: &str, next: &str) -> String {
    let round = format!("{{% set x = ns.x %}}{{% set ns.x = {next} %}}");
    format!("{{% set ns = namespace(x={first}) %}}{{% for i in range(99999) %}}{round}{{% endfor %}}")
}

fn check(cases: impl IntoIterator<Item = String>, steps: u64, limit: &str) {
    let results = cases.into_iter().map(|text| (fill(&text, 2, steps).map(|text| text.len()), text));
    let is_refused = |fault: &Fault| fault.why.contains(limit);
    let wrong: Vec<_> = results.filter(|(result, _)| !result.as_ref().is_err_and(is_refused)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn growing_values_exceed_limit() {
    let of_texts = [
        "x ~ x",
        "x + x",
        "x * 2",
        "[x, x] | join",
        "x.join('abc')",
        "x | replace('a', x)",
        "x.replace('', x)",
        "x | regex_replace('a', x)",
        r"x | regex_replace('(?s)(.+)', '\\1\\1')",
        "x | indent(x, true)",
        "x | comment(decoration=x)",
        "x | wordwrap(1, wrapstring=x)",
        "'%s%s' % (x, x)",
        "'%s%s' | format(x, x)",
        "'{0}{0}'.format(x)",
        "x | to_json",
        "x | b64encode",
        "x | list | string",
    ];
    let of_lists =
        ["x + x", "x * 2", "x | chain(x)", "[x, x] | flatten", "[x, x] | sum(start=[])", "x | product(x)"];
    let of_dictionaries = ["x | combine(x, list_merge='append')", "x | combine({i: i})"];
    let all = (of_texts.map(|next| repeated(r"'a a\na'", next)).into_iter())
        .chain(of_lists.map(|next| repeated("[1, 2]", next)))
        .chain([repeated("[]", "x | union([i])"), repeated("[]", "x + [i]"), repeated("[1]", "(x + [i])[:]")])
        .chain(of_dictionaries.map(|next| repeated("{'a': [1]}", next)));
    check(all, 20_000, "limit for templates");
}

#[test]
fn memory_is_refused_before_allocation() {
    let big = "{% set big = 'x' * 1000000 %}";
    let single = [
        "'x' * 10000000000",
        "[1] * 10000000000",
        "range(99999) | join(big)",
        "([big] * 9999) | join",
        "([big] * 9999) | to_json",
        "([big] * 9999) ~ ''",
        "big | replace('x', big)",
        "('\n' * 99999) | indent(big, blank=true)",
        "[1] | batch(10000000000, 0)",
        "[1] | slice(10000000000)",
        "[[1]] | tojson(10000000000)",
        "(big * 30) | list",
        "(big * 10).split('x')",
        "('{0}' * 9999).format(big)",
    ];
    let kept = "{% set l = [] %}{% for i in range(9999) %}{% do l.append(big ~ i) %}{% endfor %}";
    let all = single.map(|it| format!("{big}{{{{ ({it}) | length }}}}")).into_iter();
    let growing = [
        format!("{big}{kept}"),
        repeated("'a'", "x ~ x ~ i"),
        repeated("[]", "x + [range(i) | join * 9999]"),
    ];
    check(all.chain(growing), STEPS, "memory limit for templates (128 MiB)");
}

#[test]
fn all_output_is_counted() {
    let literal = format!("{{% for i in range(99999) %}}{}{{% endfor %}}", "x".repeat(9999));
    let cases = [
        literal.clone(),
        format!("{{% set all %}}{literal}{{% endset %}}"),
        format!("{{% macro all() %}}{literal}{{% endmacro %}}{{{{ all() | length }}}}"),
        "{{ 'x' * 70000000 }}".to_owned(),
        "{{ ['x' * 1000000] * 9999 }}".to_owned(),
        "{% macro m(x, n) %}{{ m(x, n - 1) if n else x }}{{ m(x, n - 1) if n }}{% endmacro %}{{ m('x' * 99999, 20) }}".to_owned(),
        "{% set ns = namespace(x='x') %}{% for i in range(99) %}{% set x %}{{ ns.x }}{{ ns.x }}{% endset %}{% set ns.x = x %}{% endfor %}".to_owned(),
    ];
    check(cases, STEPS, "output limit for templates (64 MiB)");
}

#[test]
fn large_steps_cost_more() {
    let start = "{% set text = 'x' * 99999 %}{% set list = range(9999) | list %}{% set copy = list | list %}\
                 {% set ns = namespace(a=1, b=1) %}{% for i in range(40) %}\
                 {% set ns.a = [ns.a, ns.a] %}{% set ns.b = [ns.b, ns.b] %}{% endfor %}";
    let steps = [
        "text | upper",
        "text is search('y')",
        "text[-1]",
        "text[-2:]",
        "'y' in text",
        "-1 in list",
        "list == copy",
        "list | sort",
        "list | select('odd')",
        "list.count(1)",
        "list[::-1]",
        "'a' is match('a{99}' ~ i)",
        "ns.a == ns.b",
        "ns.a | string",
        "[ns.a, ns.b] | unique",
        "[].append(ns.a)",
    ];
    let looped =
        |step| format!("{start}{{% for i in range(999) %}}{{% if {step} %}}{{% endif %}}{{% endfor %}}");
    check(steps.map(looped), 30_000, "the work limit");
    let fault = fill(&looped("list | sort"), 2, 30_000).expect_err("it is too much");
    assert_eq!((fault.cause, fault.part.as_str()), (Cause::Steps, "list"));
}

#[test]
fn recursion_and_loops_are_bounded() {
    let nested =
        ["[x]", "(x, 1)", "x, 1", "{'a': x}", "dict(a=x)", "namespace(a=x)", "x | batch(1)", "x | zip(x)"];
    let downwards = "{% set ns = namespace(x=[]) %}{% set top = ns.x %}{% for i in range(99999) %}\
                     {% do ns.x.append([[]]) %}{% set ns.x = ns.x[0][0] %}{% endfor %}";
    let cycle = "{% set ns = namespace() %}{% set ns.x = ns %}{{ ns }}";
    let all =
        nested.map(|next| repeated("[1]", next)).into_iter().chain([downwards, cycle].map(String::from));
    check(all, STEPS, "the limit is 48 levels");
    check(
        [" + 1", " | abs", ".a"].map(|link| format!("{{{{ x{} }}}}", link.repeat(50_000))),
        STEPS,
        "1000 parts",
    );
    let branches = |count| format!("{{% if 0 %}}{}{{% endif %}}", "{% elif 0 %}".repeat(count));
    check([branches(50_000)], STEPS, "follows 5000 others");
    assert_eq!(fill(&branches(10).repeat(600), 0, STEPS).as_deref(), Ok(""));
    let wide = [
        "'%9999999999s' % 1",
        "'%.99999f' | format(1.5)",
        "'{:x>9999999999}'.format(1)",
        "1 | center(9999999999)",
    ];
    check(wide.map(|it| format!("{{{{ {it} }}}}")), STEPS, " at most ");
    assert_eq!(fill("{{ 'abc'.count('') }} {{ [] * 99999999999 }}", 0, 100).as_deref(), Ok("4 []"));
    assert_eq!(fill(&format!("{{{{ 1{} }}}}", " + 1".repeat(200)), 0, 1000).as_deref(), Ok("201"));
}
