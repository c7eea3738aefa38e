//! Tells from the reply to `stats` which program answers a client (rpc.md 10).

use crate::response::Stats;

/// The oldest major and minor version whose agents have all requests and fields that this release's clients use.
const OLDEST_SUPPORTED: [u32; 2] = [0, 9];

/// The program at the other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentKind {
    /// Serf. It refuses each request that only Villein has, and closes the connection.
    Serf,
    /// Villein before 0.9. It may ignore fields of a request, so only Serf's requests are safe.
    TooOld,
    /// Villein 0.9 or later.
    Current,
}

impl AgentKind {
    /// Reads `runtime.version`, which is `villein 0.9.0` or, for Serf, the version of Go.
    pub fn of(stats: &Stats) -> AgentKind {
        let version = stats.get(&b"runtime"[..]).and_then(|runtime| runtime.get(&b"version"[..]));
        let Some(release) = version.and_then(|version| version.strip_prefix(b"villein ")) else {
            return AgentKind::Serf;
        };

        // As text, 0.10 would sort before 0.9.
        let release = String::from_utf8_lossy(release);
        let numbers = release.split('.').map_while(|number| number.parse::<u32>().ok());
        if numbers.ge(OLDEST_SUPPORTED) { AgentKind::Current } else { AgentKind::TooOld }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        for (version, expected) in [
            ("go1.19.8", AgentKind::Serf),
            ("villein 0.1.0", AgentKind::TooOld),
            ("villein 0.8.12", AgentKind::TooOld),
            ("villein 0.9.0", AgentKind::Current),
            ("villein 0.10.0", AgentKind::Current),
            ("villein 0.10.0-rc.1", AgentKind::Current),
            ("villein 1.0.0", AgentKind::Current),
        ] {
            let stats = Stats::from([("runtime".into(), [("version".into(), version.into())].into())]);
            assert_eq!(AgentKind::of(&stats), expected, "{version}");
        }
        assert_eq!(AgentKind::of(&Stats::new()), AgentKind::Serf);
    }
}
