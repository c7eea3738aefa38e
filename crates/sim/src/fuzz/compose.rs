//! What Docker Compose prints: a dry run, with warnings that quote the user's files.

use villein_model::text::compose::{DryRun, unset_variable, warnings};

pub(super) const SEEDS: [&str; 3] = [
    " Container shop-web-1 Running \n DRY-RUN MODE -  Container shop-web-2  Recreate\n Network shop_default Removed \n",
    "Volume \"shop_data\" exists but differs\n",
    "time=\"now\" level=warning msg=\"The \\\"KEY\\\" variable is not set.\"\n",
];

/// Checks that a container is up to date only if the output says so, that no output hides a later event or warning, and that
/// the name of an unset variable is fit for an environment.
pub fn compose(bytes: &[u8]) {
    let output = String::from_utf8_lossy(bytes);
    for name in &DryRun::parse(&output).kept {
        assert!(output.contains(name.as_str()) && output.contains("Running"), "{name} is not up to date");
    }

    let longer = format!("{output}\n Container last Recreate\nlevel=warning msg=last\n");
    assert!(DryRun::parse(&longer).recreated.contains("last"));
    let warnings = warnings(&longer);
    assert_eq!(warnings.last().map(String::as_str), Some("last"));

    for name in warnings.iter().filter_map(|warning| unset_variable(warning)) {
        assert!(!name.is_empty() && !name.contains(['=', '\0']), "{name} is no variable");
    }

    let quoted = format!("level=warning msg={}", output.replace('\n', " "));
    assert_eq!(DryRun::parse(&quoted), DryRun::default());
}
