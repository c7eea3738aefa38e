//! Templates as people type and paste them, where the result or the message is this crate's own.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use villein_template::{Template, context};

/// The output with the warnings, or the fault.
fn rendered(text: &str) -> String {
    let values =
        context! { m => context! { name => "web1", tags => context! { weight => "70", port => "http" } } };
    let filled = Template::compile(text).and_then(|template| {
        let filled = template.fill(&values, 100_000)?;
        Ok([&[filled.text][..], &filled.remarks, template.remarks()].concat().join(" ! "))
    });
    filled.unwrap_or_else(|fault| fault.to_string())
}

/// An expected text that ends with `*` is the beginning of the result.
fn check(cases: &[(&str, &str)]) {
    let fits = |rendered: &str, expected: &str| {
        expected.strip_suffix('*').map_or(rendered == expected, |start| rendered.starts_with(start))
    };
    let wrong = cases
        .iter()
        .map(|(text, expected)| (text, rendered(text), expected))
        .filter(|(_, rendered, expected)| !fits(rendered, expected));
    let wrong: Vec<_> = wrong.collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn numeric_string_compares_as_number() {
    check(&[
        ("{{ m.tags.weight > 80 }} {{ 80>m.tags.weight }} {{ '100' >= 99.5 }}", "False True True"),
        ("{% for x in [m] if x.tags.other | default(\"70\") > 80 %}x{% endfor %}", ""),
        ("{{ 60 < m.tags.weight < 80 }} {{ '-1' < 0 }} {{ ' 007 ' <= 7 }}", "True True True"),
        ("{{ m.tags.weight == 70 }} {{ m.tags.weight != 70.0 }} {{ '07' == '7' }}", "True False False"),
        ("{{ m.tags.port == 80 }} {{ m.tags.weight in [70] }} {{ 70 not\nin ['70'] }}", "False True False"),
        ("{{ [m] | selectattr('tags.weight', 'gt', 80) | list }} {{ m.tags.weight is lt 80 }}", "[] True"),
        (
            "{{ [m] | selectattr('tags.x', 'eq', 1) | list }}{{ [m] | selectattr('tags.x', 'match', '') | list }}",
            "[][]",
        ),
        ("{% macro big(x, y=1>2) %}{{ x > 80 }}{% endmacro %}{{ big('9') }}", "False"),
        ("{% if 0 %}{% elif m.tags.weight>80-%} a {%- else %}b{% endif %}", "b"),
        (
            "é{{ 1 < 2 }}\n{{ m.tags.port > 80 }}",
            "2: 'm.tags.port > 80' compares the string 'http' with a number; add | int*",
        ),
        ("{{ '' < 1 }}", "1: ''' < 1' compares the string ''*"),
        ("{{ 1 < 'nan' }}", "1: '1 < 'nan'' compares the string*"),
        ("{{ m.tags.x == 1 }}", "1: 'm.tags.x == 1' uses a value that is not defined"),
        ("{{ 1 < 2 }}{{ 5 % 2 }}{{ m.tags.x | int }}", "1: 'm.tags.x' is not defined"),
    ]);
}

#[test]
fn villein_filters_handle_unusual_values() {
    check(&[
        ("{{ 'maybe' | bool }}", "True ! 'maybe' | bool is treated as true*"),
        ("{% macro b() %}{{ 'nein' | bool }}{% endmacro %}{{ b() }}", "True ! 'nein' | bool*"),
        ("{{ '-a b;é' | word }} {{ \"it's\" | quote }} {{ '080' | port }}", r"_-a_b__ 'it'\''s' 80"),
        (
            "{{ m.tags.get('port', 80) | port }}",
            "1: 'm.tags.get('port', 80)' is 'http', which is not a valid port from 1 to 65535",
        ),
        (
            "{{ m.x | default(65536) | port }}",
            "1: 'm.x | default(65536)' is '65536', which is not a valid port*",
        ),
        ("{{ ['::1', '10.0.0.1', 'x'] | ipaddr | ansible.utils.ipwrap | join(' ') }}", "[::1] 10.0.0.1"),
        (
            "{{ ['10.1.0.1', '11.0.0.1', '::1'] | ipaddr('10.0.0.0/8') | join }} {{ '::1' | ipv4 }}",
            "10.1.0.1 False",
        ),
        (
            "{{ ['10.0.0.1:80', 'fd00::1/64', 'fe80::1%eth0', '[::1]', 'a:b'] | ipwrap | join(' ') }}",
            "10.0.0.1:80 [fd00::1]/64 [fe80::1%eth0] [::1] a:b",
        ),
        (
            "{{ [m] | map(attribute='address') | join }}",
            " ! map uses the attribute 'address', which no item has*",
        ),
        ("{{ [m] | map(attribute='tags.x') | join }}{{ [m] | map(attribute='x', default=1) | join }}", "1"),
        (
            "{{ '{\"ms\": 300000, %s}' % 1 }} {{ '{{a: 300000}} {}%99999'.format(1) }}",
            "{\"ms\": 300000, 1} {a: 300000} 1%99999",
        ),
        ("{{ m.name ~ m.x ~ 1 }}", "1: 'm.name ~ m.x ~ 1' uses a value that is not defined"),
        ("{{ m.tags[m.name] }}", "1: 'm.tags[m.name]' is not defined"),
        ("{{ {'b': 1, 'a': none} | tojson }} {{ ['a'] }} {{ none }}", r#"{"a":null,"b":1} ["a"] None"#),
        ("{{ 2.5 | round }} {{ {'a': 1} | dictsort }}", r#"3.0 [["a", 1]]"#),
        ("{% set l = [] %}{{ l.append([l]) }}", "1: 'l.append([l])' inserts a value into itself"),
        (
            "{{ m.tags.update(a=1) }}",
            "1: 'm.tags.update(a=1)' modifies a value that the template did not create*",
        ),
        ("{{ [m.x] | to_json }}", "1: '[m.x]' is not defined"),
        (
            r"{{ m.name | regex_replace('(w)', '\1') }}",
            r"1: 'm.name | regex_replace('(w)', '\1')' contains \1, which is a control character in a template: use \\1",
        ),
        (
            "{{ m.name | regex_search('(?=w)') }}",
            "1: 'm.name | regex_search('(?=w)')' cannot be matched with '(?=w)': look-around*",
        ),
        (
            "{{ m | to_json(ident=2) }}",
            "1: 'm | to_json(ident=2)' has invalid arguments; the accepted ones are: indent,*",
        ),
        ("#jinja2: newline_sequence: '\\r\\n'\n\na\n", "\r\na\r\n"),
        ("#jinja2: trim_blocks: \"false\"\n\n{{ x }}", "3: 'x' is not defined"),
        ("#jinja2: lstrip=True\na", "a ! 'lstrip=True' in the #jinja2: header is ignored*"),
    ]);
}

#[test]
fn foreign_syntax_and_pasted_characters_are_named() {
    let go = "1: this looks like a Go template for consul-template or confd; use Jinja2 syntax, such as {% for host in members %}*";
    check(&[
        ("{{ range service \"web\" }}{{ .Node }}{{ end }}", go),
        ("{{range nodes}}{{end}}", go),
        ("{{range getvs \"/web/*\"}}{{.}}{{end}}", go),
        ("{{ key \"a/b\" }}", go),
        ("{{- with secret \"x\" -}}", go),
        ("{{ $labels.instance }}", go),
        ("{{/* note */}}", go),
        ("{{ range $i, $e := nodes }}", go),
        ("{{- range .Values.members }}{{ .name }}{{- end }}", "1: this looks like a Helm Go template*"),
        ("a\n{{ .Release.Name | quote }}", "2: this looks like a Helm Go template*"),
        ("{{#members}}{{name}}{{/members}}", "1: this looks like Mustache*"),
        ("{{> part}}", "1: this looks like Mustache*"),
        ("<%= @ip %>", "<%= @ip %> ! '<%' looks like an ERB or EPP template*"),
        ("${NAME}", "${NAME} ! '${' looks like an envsubst or Terraform variable*"),
        ("${HOME} {{ 1 }}", "${HOME} 1"),
        ("${#list[@]}", "1: the shell syntax ${# starts a Jinja2 comment*"),
        ("{{ m | attr(‘name’) }}", "1: write ' instead of ‘ (U+2018)"),
        ("{{ „a“ }}", "1: write \" instead of „ (U+201E)"),
        ("{{\u{a0}m.name }}", "1: write a plain space instead of the no-break space (U+00A0)"),
        ("{{ m\u{200b}.name }}", "1: delete the zero-width space (U+200B)"),
        ("{%– if 1 %}", "1: write - instead of – (U+2013)"),
        ("{{ m.name ｜ upper }}", "1: write | instead of ｜ (U+FF5C)"),
        ("{% if 1 && 2 %}", "1: '&' (U+0026) is not an operator: use and instead"),
        ("{% if 1 || 2 %}", "1: '||' is not an operator: use 'or'"),
        ("{% for x in m %}{% if x %}{% endif %}{% end %}", "1: unknown statement 'end': use endfor"),
        ("{% for x in m %}{% if x %}{% endfor %}", "1: unknown statement 'endfor': use endif"),
        ("{% if 1 %}{% elseif 2 %}", "1: unknown statement 'elseif': use elif"),
        ("{% for x in m %}{{ x }}", "1: 'for' is never closed: add {% endfor %}"),
        ("{{ [1] | map('nosuch') }}", "1: filter nosuch is unknown"),
        ("{{ [m] | selectattr('name', 'like', 'w') }}", "1: test like is unknown"),
        ("{% include 'a.j2' %}", "1: templates cannot load other files*"),
    ]);
}

fn expression() -> impl Strategy<Value = String> {
    "[1-9]".prop_recursive(4, 24, 3, |inner| {
        let forms = vec![
            "A<B",
            "A >= B",
            "A==B",
            "A != B",
            "A % 3",
            "A*B",
            "A+B",
            "A-B",
            "((A)~(B))|length",
            "[A,B][y-y:][-y]",
            "(A,B)[3-y]",
            "(A)",
            "A and B",
            "(not A)",
            "A or(B)",
            "(A if B else 2)",
            "(A in[B])",
            "(A not in (B, 1))",
            "[A][0]",
            "{'in':A }.in",
            "(A)|int",
            "((A) is not in([B]) == B)",
            "[A,B]|length",
        ];
        (prop::sample::select(forms), inner.clone(), inner)
            .prop_map(|(form, a, b)| form.replace('A', &a).replace('B', &b))
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn rewrite_preserves_numeric_expressions(expression in expression()) {
        // The engine computes constants in advance and by other rules, so the numbers are variables.
        let expression = expression.replace(['4', '5', '6', '7'], "x").replace(['1', '2', '8', '9'], "y");
        let text = format!("{{% set x, y = 5, 2 %}}{{% set z={expression}%}}{{{{ z }}}}{{{{ {expression} if 1 else z.pop() }}}}");
        prop_assert_eq!(rendered(&text), minijinja::Environment::new().render_str(&text, ()).expect("it is sound"));
    }

    /// A slip of the hand in a real template gives a text or a fault in one of its lines.
    #[test]
    fn damaged_template_error_has_line(
        text in prop::sample::select(vec![
            include_str!("../ansible/dnsmasq.j2"), include_str!("../ansible/haproxy.j2"), include_str!("../ansible/prometheus.j2"),
            include_str!("../ansible/services.j2"), include_str!("../ansible/zookeeper.j2"),
        ]),
        slips in prop::collection::vec((any::<prop::sample::Index>(), 0..4_usize, r"[ -~é“\n]?| not | in |<1|%2|,\[\]"), 1..3),
    ) {
        let mut text: Vec<char> = text.chars().collect();
        for (at, length, new) in slips {
            let at = at.index(text.len() - length);
            text.splice(at..at + length, new.chars());
        }
        let text = String::from_iter(text);
        let values: serde_json::Value = serde_json::from_str(include_str!("../ansible/values.json")).expect("it is JSON");
        let values = context! { members => values["members"], ansible_managed => "" };
        if let Err(fault) = Template::compile(&text).and_then(|template| template.fill(&values, 10_000)) {
            prop_assert!((1..=text.lines().count() + 1).contains(&fault.line), "{}", fault);
            prop_assert!(text.contains(&fault.part), "{}", fault);
        }
    }

    #[test]
    fn header_ignores_spacing_case_and_line_ends(
        header in "#jinja2: ?(lstrip_blocks|LSTRIP_BLOCKS) ?: ?(True|true|\"True\") ?,?",
        end in "\n|\r\n|\r",
        space in "[ \t]{0,2}",
    ) {
        let text = format!("{header}\n  {{%~if m.tags.weight~<~80~%}}\n{{{{~m.name~|~upper~}}}}\n  {{%~endif~%}}\n");
        prop_assert_eq!(rendered(&text.replace('~', &space).replace('\n', &end)), "WEB1\n");
    }
}
