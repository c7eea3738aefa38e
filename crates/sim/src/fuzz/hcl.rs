//! Consul's configuration files in HCL, as `from-consul` reads them.

use villein_agent::api::consul::translate::{Translation, translate};
use villein_config::decoder::decode;
use villein_config::values::problems;
use villein_model::io::ConfigFile;
use villein_model::io::probe::Aliases;

pub(super) const SEEDS: [&str; 3] = [
    r#"service { name = "a", port = 0x50 tags = ["${b:-"c"}", "\u00e9\101"] tagged_addresses "lan" { port = 1 } }"#,
    "checks = [{ id = \"a\" args = [<<-E\n  b\n  E\n] }] # c\nchecks { id = \"b\" tcp = \":1\" }",
    r#""node_meta" { a = "b" } /* c */ watches = [{ type = "key" }] server = true"#,
];

/// Checks that any file is translated to a valid configuration, and that each message is one line.
pub fn hcl(bytes: &[u8]) {
    let file = ConfigFile { path: "f.hcl".to_owned(), bytes: bytes.to_vec() };
    let Translation { config, omitted, warnings, notes } = translate(&[file], &Aliases::default());

    let decoded = decode(config.as_bytes());
    assert!(decoded.is_ok_and(|decoded| problems(&decoded.file).is_empty()), "{config}");
    for line in [omitted, warnings, notes].concat() {
        assert!(line.starts_with("f.hcl: ") && !line.contains('\n'), "{line:?}");
    }
}
