//! The unified diff of a generated file.

use similar::TextDiff;
use std::time::Duration;
use villein_rpc::reload::{FileChange, state};

/// After this time the diff is still correct, but may be longer than it has to be.
const SEARCH_TIME: Duration = Duration::from_secs(2);

/// Empty if the agent has not sent the contents. It is not escaped.
pub(super) fn unified(file: &FileChange) -> String {
    let (old, new) = (String::from_utf8_lossy(&file.old), String::from_utf8_lossy(&file.new));
    let path = file.path.to_string();
    let old_name = if file.state == state::CREATED { "/dev/null" } else { &path };

    let diff = TextDiff::configure().timeout(SEARCH_TIME).diff_lines(&*old, &*new);
    diff.unified_diff().context_radius(2).header(old_name, &path).to_string()
}
