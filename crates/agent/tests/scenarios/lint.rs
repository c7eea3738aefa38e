//! Properties of the readers of settings: harmless changes keep the meaning, and a remedy ends the mistake.

use crate::lab::cluster::{Cluster, config_of};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use villein_config::decoder::decode;
use villein_config::lint::address::{self, Purpose};
use villein_config::lint::command::{Line, quoted};
use villein_config::lint::{self, expression, name};
use villein_core::expression::{Allowance, Extent};
use villein_core::gotext::{duration_remedy, parse_duration};
use villein_core::time::Duration;

/// Settings of every type. A space stands between any two tokens, and `@` before the name of each setting.
const SETTINGS: &str = r#"{ @"node_name" : "Zürich" , @"tags" : { "Role" : "Web" , "role" : "東京" } , @"protocol" : 4 ,
    @"lease_voters" : [ "a,b" ] , @"exec" : { @"allow" : [ "~/x" ] , @"plain" : true } , @"rpc_auth" : "LongEnoughToken" ,
    @"event_handlers" : [ "user=X" , { @"command" : "Y" , @"timeout" : "5s" } ] ,
    @"files" : [ { @"path" : "/F" , @"name" : "web*" , @"tags" : { "DC" : "A" } } ] ,
    @"checks" : [ { @"name" : "C" , @"every" : "1m" } ] , @"duties" : [ { @"run" : "R" , @"grace" : "-5s" } ] }"#;

const PURPOSES: &[Purpose] = &[
    Purpose::Bind,
    Purpose::Advertise,
    Purpose::Join,
    Purpose::Rpc,
    Purpose::Http,
    Purpose::Dns,
    Purpose::Metrics,
];

fn encoded(text: &str, encoding: u8) -> Vec<u8> {
    let marked = format!("\u{feff}{text}");
    match encoding {
        0 => text.into(),
        1 => marked.into(),
        2 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        _ => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    }
}

fn matches(expr: &str, name: &str) -> bool {
    let mut allowance = Allowance::new(1, expr.len()).expect("one expression is allowed");
    allowance.compile(expr.as_bytes(), Extent::Whole).expect(expr).is_match(name.as_bytes())
}

#[test]
fn the_log_names_a_voter_that_is_no_member() {
    let mut configs = [config_of("a", 1), config_of("b", 2)];
    configs[0].lease_voters = vec!["a".into(), "b".into(), "see".into()];
    let mut cluster = Cluster::new(configs);
    cluster.join(0, 1);
    for (seconds, lines) in [(50, 0), (20, 1), (200, 1)] {
        cluster.pass(Duration::from_secs(seconds));
        assert_eq!(
            cluster.log_since(0, 0).matches("these voters are not cluster members: \"see\";").count(),
            lines
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), cases: 1000, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow"]
    fn encoding_line_ends_spaces_and_the_case_of_keys_change_nothing(
        changes in prop::collection::vec((select(&["", " ", "\t", "\n", "\r\n", "\r", " \r\n\t"][..]), any::<bool>()), 1..40),
        encoding in 0..4u8,
    ) {
        let change = |(token, (space, capitals)): (&str, &(&str, bool))| match token.strip_prefix('@') {
            Some(key) if *capitals => key.to_uppercase() + space,
            key => key.unwrap_or(token).to_owned() + space,
        };
        let text: String = SETTINGS.split_whitespace().zip(changes.iter().cycle()).map(change).collect();
        let changed = decode(&encoded(&text, encoding)).expect(&text);
        prop_assert_eq!(&changed.file, &decode(SETTINGS.replace('@', "").as_bytes()).expect("it is right").file);
        prop_assert_eq!((changed.file.tags.len(), lint::lint(&changed.file).len()), (2, 4));
    }

    #[test]
    fn a_proposed_value_has_the_right_type(
        place in select(&[
            r#"{"tags": V}"#, r#"{"lease_voters": V}"#, r#"{"http_addr": V}"#, r#"{"dns_addr": V}"#, r#"{"exec": V}"#,
            r#"{"event_handlers": V}"#, r#"{"checks": V}"#, r#"{"duties": [V]}"#, r#"{"files": [{"status": V}]}"#,
        ][..]),
        value in r#"[1-9][0-9]{0,3}|"[x-z=, ']{1,6}"|\["[x-z=']{1,4}", "[x-z=]{1,4}"\]|\{"[x-z]{4}": "[x-z ]{1,4}"\}"#,
    ) {
        let problems = decode(place.replace('V', &value).as_bytes()).err().map_or_default(|why| why.problems);
        // The elements of a list may have a remedy each.
        let proposed = problems.iter().filter(|_| problems.len() == 1).filter_map(|problem| problem.remedy.strip_prefix("write "));
        for meant in proposed.filter(|meant| serde_json::from_str::<serde_json::Value>(meant).is_ok()) {
            prop_assert!(decode(place.replace('V', meant).as_bytes()).is_ok(), "{}", meant);
        }
    }

    #[test]
    fn quoted_words_are_read_back(words in prop::collection::vec("[a-c '\"$`|&;<>()#*\\\\–“\r\n]{0,6}", 0..5), space in "[ \t]{1,3}") {
        let words = [vec!["/bin/x".to_owned()], words].concat();
        let line = Line::read(&words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(&space));
        prop_assert_eq!(&line.flaw, &None);
        prop_assert_eq!(line.programs(), [words]);
    }

    #[test]
    fn a_line_that_the_shell_reads_has_no_open_quotation_mark(text in "x [a '\"$`|;(){}#\\\\\n]{0,12}") {
        if Line::read(&text).flaw.is_some() {
            let parsed = std::process::Command::new("/bin/sh").args(["-n", "-c", &text]).output();
            prop_assert!(!parsed.expect("there is a shell").status.success());
        }
    }

    #[test]
    fn an_address_is_found_in_every_notation(
        scheme in select(&["", "http://", "udp://"][..]),
        host in select(&["127.0.0.1", "ns-1.lan", "[::1]"][..]),
        separator in select(&[":", "@", "#", " ", ": ", " port "][..]),
        port in 1..=u16::MAX,
    ) {
        let typed = format!("{scheme}{host}{separator}{port}");
        prop_assert_eq!(address::meant(&typed, Purpose::Dns).unwrap_or(typed), format!("{host}:{port}"));
    }

    #[test]
    fn a_proposed_address_gets_no_proposal(text in r"(a|é|1|7353|10\.0\.0\.1|::|[:@#/ .*\[\]]){0,5}", purpose in select(PURPOSES)) {
        if let Some(meant) = address::meant(&text, purpose) {
            prop_assert_eq!(address::meant(&meant, purpose), None, "{}", meant);
        }
    }

    #[test]
    fn a_list_of_names_is_read_with_any_separator(names in prop::collection::vec("[a-z][a-z0-9-]{0,5}", 2..5), separator in " ?[,; ] ?") {
        let typed = names.join(&separator);
        prop_assert_eq!(&name::names(&typed), &names);
        let meant = expression::meant(&typed).expect("it is a list");
        prop_assert!(names.iter().all(|name| matches(&meant, name)) && expression::meant(&meant).is_none());
    }

    #[test]
    #[ignore = "slow"]
    fn the_expression_for_a_pattern_matches_what_a_shell_would(first in "[a-z][a-z-]{0,3}", any in "[a-z0-9.]{0,4}", last in "[a-z.]{0,4}") {
        let meant = expression::glob(&format!("{first}*{last}")).expect("it is a pattern");
        let name = [first, any, last].concat();
        prop_assert!(matches(&meant, &name) && !matches(&meant, &["_", &name].concat()));
        prop_assert_eq!(expression::meant(&meant), None);
    }

    #[test]
    fn a_proposed_duration_is_as_long_as_the_typed_one(
        number in 1..1000i64,
        space in " ?",
        (unit, seconds) in select(&[("S", 1), ("sec", 1), ("Min", 60), ("hours", 3600), ("days", 86_400), ("w", 604_800)][..]),
    ) {
        let remedy = duration_remedy(&format!("{number}{space}{unit}"));
        prop_assert_eq!(parse_duration(remedy.trim_start_matches("write ")), Ok(number * seconds * 1_000_000_000));
    }
}
