//! Tells from its statistics which requests an agent knows.

use crate::response::Stats;
use crate::text::Text;

/// Whether the agent with these statistics knows the requests that were added in release 0.4. An older one, or one of Serf,
/// closes the connection at any of them.
pub fn has_extensions(stats: &Stats) -> bool {
    is_at_least(stats, [0, 4])
}

/// Whether the agent with these statistics is of this release of Villein, or a later one.
pub fn is_at_least(stats: &Stats, release: [u32; 2]) -> bool {
    let version =
        stats.get(&b"runtime"[..]).and_then(|runtime| runtime.get(&b"version"[..])).map(Text::to_string);
    let numbers = version
        .iter()
        .filter_map(|version| version.strip_prefix("villein "))
        .flat_map(|rest| rest.split('.'));
    numbers.map_while(|number| number.parse::<u32>().ok()).ge(release)
}
