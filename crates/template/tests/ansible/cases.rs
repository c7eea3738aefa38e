//! Templates with the text that Ansible renders for them. Each `NAME.txt` is the output of ansible-core 2.19.

use std::fs;
use std::path::{Path, PathBuf};

const WHOLE: [&str; 5] = ["dnsmasq", "haproxy", "prometheus", "services", "zookeeper"];

pub(crate) const SMALL: &[(&str, &str)] = &[
    ("{{ ['no', 'OFF', '0', 'False', '', 'n', 0] | map('bool') | unique | join }}", "False"),
    ("{{ ['yes', 'On', '1', 'TRUE', 1] | map('bool') | unique | join }}", "True"),
    (
        "{{ ['x', '', ' 7 ', '3.9', '-2', '1_000', '1e2', '08', '5s', none, true] | map('int') | join(' ') }}",
        "0 0 7 3 -2 1000 100 8 0 0 1",
    ),
    (
        "{{ 'x' | int(5) }} {{ 'x' | int(default=6) }} {{ '0x1F' | int(base=16) }} {{ '17' | int(0, 8) }}",
        "5 6 31 15",
    ),
    ("{{ '1,5' | float }} {{ 'x' | float(2.5) }} {{ '2' | float }} {{ '.5' | float }}", "0.0 2.5 2.0 0.5"),
    ("{{ 2.51 | round(1, 'floor') }} {{ 2.1 | round(method='ceil') }} {{ 2.26 | round(1) }}", "2.5 3.0 2.3"),
    ("{{ 1 < 2 <= 2 != 3 }} {{ not(1)>2 }} {{ (1<2)==(2<3) }} {{ '70' > '100' }}", "True True True True"),
    (
        "{{ 1 not in [2] }} {{ 'a' in 'ab' }} {{ 'a' in {'a': 1} }} {{ 1 is not in([1]) == false }}",
        "True True True True",
    ),
    (
        "{{ '%s:%03d' % ('a', 7) }} {{ '%s' % 'b' }} {{ '%(x)s' % {'x': 1} }} {{ 2 * 7 % 4 % 3 }} {{ 5.5 % 2 }}",
        "a:007 b 1 2 1.5",
    ),
    ("{% raw %}{{ a > b % [] }}{% endraw %} {# a > b #}{{ 'a > b' }}", "{{ a > b % [] }} a > b"),
    (
        "{% set l = [1] %}{% set k = l %}{{ k.extend([2, 3]) }}{{ l.insert(0, 9) }}{{ l.remove(2) }}{{ l.pop() }} {{ l }}",
        "3 [9, 1]",
    ),
    ("{% for i in [1, 2] %}{% set l = [] %}{% if l.append(i) %}x{% endif %}{{ l }}{% endfor %}.", "[1][2]."),
    ("{% set l = 'a b'.split() %}{% set _ = l.append('c') %}{{ (l + ['d'])[1:] | join }}{{ l[-1] }}", "bcdc"),
    ("{% set a, b = [], [2] %}{{ a.append(1) }}{{ a }}{{ b }}", "[1][2]"),
    ("{% set n = namespace(l=[]) %}{{ n.l.append(1) }}{{ n.l }}", "[1]"),
    (
        "{% set d = {'z': 1} %}{{ d.update({'a': 2}, b=3) }}{{ d.pop('b') }} {{ d | to_json }} {{ d == {'a': 2, 'z': 1} }}",
        r#"3 {"z": 1, "a": 2} True"#,
    ),
    ("{{ dict(['b', 'a'] | zip([1, 2])) | to_json(separators=(',', ':')) }}", r#"{"b":1,"a":2}"#),
    ("{{ ['é😀<', none, 1.0, {1: true}] | to_json }}", r#"["\u00e9\ud83d\ude00<", null, 1.0, {"1": true}]"#),
    (r#"{{ ('{"a": [1, 2]}' | from_json).a | sum(start=1) }}"#, "4"),
    (
        "{{ ['no', '', '1.5', '1.2.3', '12:30', '2026-01-02', 'a: b', '*', none, 1] | to_yaml }}.",
        "['no', '', '1.5', 1.2.3, '12:30', '2026-01-02', 'a: b', '*', null, 1]\n.",
    ),
    ("{{ {'a': [{'b': []}]} | to_nice_yaml }}{{ 'x' | to_yaml }}.", "a:\n-   b: []\nx\n."),
    (
        r"{{ 'a.b' | regex_replace('\\.', '$1') }} {{ 'a' | regex_replace('$', ':9') }} {{ 'AA' | regex_replace('a', ignorecase=true, count=1) }}",
        "a$1b a:9 A",
    ),
    (
        r"{{ 'w12' | regex_search('(\\D)(?P<n>\\d+)', '\\g<n>', '\\1') | join }}<{{ 'a' | regex_search('b') }}>{{ 'a' | regex_search('b') is none }}",
        "12w<>True",
    ),
    (
        r"{{ 'a1 b2' | regex_findall('(\\w)(\\d)') | flatten | join }} {{ 'a.b c' | regex_escape }}",
        r"a1b2 a\.b\ c",
    ),
    (
        "{{ 'ab' is match('b') }} {{ 'ab' is search('b') }} {{ [1] is contains(1) }} {{ [1] is subset([1, 2]) }} {{ [0, 1] is all }}",
        "False True True True False",
    ),
    ("{{ '1.10' is version('1.9', 'gt') }} {{ '1.0' is version('1', '==') }}", "True False"),
    (
        "{{ [1, 2] | union([2, 3]) }}{{ [1, 2] | intersect([2]) }}{{ [1, 2] | symmetric_difference([2, 3]) }}",
        "[1, 2, 3][2][1, 3]",
    ),
    ("{{ [1, none, [2, [3]]] | flatten(levels=1) }} {{ [[1], [2]] | sum(start=[]) }}", "[1, 2, [3]] [1, 2]"),
    (
        "{{ [{'a': 1}, {'a': 2, 'b': 3}] | combine | to_json }} {{ [1] | map('extract', 'xy') | join }}",
        r#"{"a": 2, "b": 3} y"#,
    ),
    (
        "{{ ([{'a': 1}, {'a': 3}] | max(attribute='a')).a }} {{ [{'a': 1}, {'a': 3}] | sum(attribute='a') }}",
        "3 4",
    ),
    (
        "{{ none | ternary(1, 2, 3) }}{{ '' | ternary(1, 2) }}{{ 4 | mandatory }} {{ 'w6k=' | b64decode }}",
        "324 é",
    ),
    (
        "{{ '/a' | dirname }} {{ 'a/b/' | dirname }} {{ 'aaa' | replace('a', 'b', 2) }} <{{ 'ab' | center(5) }}>",
        "/ a/b bba <  ab >",
    ),
    (
        "{{ 'one two three four' | truncate(9) }} {{ 'a b_c, d' | wordcount }} {{ 'aa bb cc' | wordwrap(5) }}",
        "one... 3 aa bb\ncc",
    ),
    (
        "{{ 'a b/c' | urlencode }} {{ '<b>x</b>' | striptags }} {{ 1500 | filesizeformat }} {{ '<' | forceescape }}",
        "a%20b/c x 1.5 kB &lt;",
    ),
    (
        "{% set j = joiner() %}{% set c = cycler('x', 'y') %}{% for i in 'abc' %}{{ j() }}{{ c.next() }}{% endfor %}.",
        "x, y, x.",
    ),
    ("{{ ['b', 'A', 'C'] | max }}{{ ['b', 'C'] | min }}{{ ['b', 'C'] | max(case_sensitive=true) }}", "Cbb"),
    ("{{ 1234 | round(-2) }} {{ -1270 | round(-2) }} {{ 7 | round(-3) }}", "1200 -1300 0"),
    (
        "{{ 'a.b.c'.rsplit('.', 1) | join('|') }} {{ ' a b  c '.rsplit(none, 1) | join('|') }} {{ 'a=b=c'.partition('=') | join('|') }} {{ 'a'.rpartition('=') | join('|') }}",
        "a.b|c  a b|c a|=|b=c ||a",
    ),
    (
        "{{ 'web1'.removeprefix('web') }} {{ 'a.lan'.removesuffix('.lan') }} {{ 'a'.ljust(3) }}{{ 'b'.rjust(3, '.') }} {{ '-7'.zfill(4) }} <{{ 'a'.center(3) }}>",
        "1 a a  ..b -007 < a >",
    ),
    ("{{ 'a' | extract({'a': {'b': [7]}}, ['b', 0]) }}{{ 'a' | extract({'a': {'b': 8}}, 'b') }}", "78"),
    (
        "{{ '1.0.0-rc.2' is version('1.0.0', '<', version_type='semver') }} {{ '1.0.0-2' is version('1.0.0-a', '<', version_type='semver') }} {{ '1.2' is version('1.2.0', '==', strict=true) }} {{ '1.2b1' is version('1.2', '>', strict=true) }}",
        "True True True False",
    ),
    (
        "{% set s, l = 'abc', [1, 2] %}{{ s[1:] ~ s[-1] * 2 ~ (s + 'd')[l[0]:][:2] }} {{ l * 2 + l[1:] }} {{ 1 + 2 - 1 + 0.5 * 2 * true }}",
        "bcccbc [1, 2, 1, 2, 2] 3.0",
    ),
    (
        "{% for i in [1, 2] -%}  a text of more than sixteen bytes {%- else %}another text of that length{% endfor %}.",
        "a text of more than sixteen bytesa text of more than sixteen bytes.",
    ),
    ("{{ 'x' | comment('cblock') }}{{ 'x' | comment(decoration='; ') }}", "/*\n *\n * x\n *\n */;\n; x\n;"),
    ("{{ \"it's\" | quote | length > 4 }} {{ 'a b' | quote }} {{ '' | quote }}", "True 'a b' ''"),
];

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/ansible").join(name)
}

pub(crate) fn read(name: &str) -> String {
    fs::read_to_string(file(name)).expect(name)
}

pub(crate) fn whole() -> impl Iterator<Item = (String, String)> {
    WHOLE.into_iter().map(|name| (read(&format!("{name}.j2")), read(&format!("{name}.txt"))))
}
