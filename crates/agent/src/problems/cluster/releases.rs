//! Members whose release is too old to run beside this one.
//!
//! Gossip shows only the oldest ones. All later agents announce the same protocol, so their reports decide.
//!
//! Invariant: only a running member is judged, because a member from the snapshot has no versions yet.

use crate::cx::Cx;
use std::fmt;
use villein_core::member::{MemberHead, PeerKind};
use villein_model::peer::HostReport;
use villein_model::presence::Presence;
use villein_model::problem::{Code, Problem};
use villein_model::remedy;

/// The oldest release from which a rolling upgrade is supported.
const OLDEST: Release = Release { major: 0, minor: 9 };

/// The part of a version that decides compatibility.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Release {
    major: u32,
    minor: u32,
}

impl Release {
    fn parse(version: &str) -> Option<Release> {
        let mut numbers = version.split('.');
        Some(Release { major: numbers.next()?.parse().ok()?, minor: numbers.next()?.parse().ok()? })
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// The problem of a member with such a release. `report` is `None` unless its agent has answered.
pub(crate) fn too_old(member: MemberHead<'_>, report: Option<&HostReport>, cx: &Cx<'_>) -> Option<Problem> {
    let what = match member.versions.kind() {
        PeerKind::Serf | PeerKind::Bare => return None,
        PeerKind::Outdated => "runs an unsupported release, which neither votes nor gets leases".to_owned(),
        PeerKind::Agent => {
            let release = Release::parse(&report?.version).filter(|release| *release < OLDEST)?;
            format!("runs the unsupported release {release}")
        }
    };
    if Presence::of_member(member, cx.node) != Presence::Running {
        return None;
    }

    let problem = Problem::new(Code::ReleaseTooOld, &what, remedy::old_release());
    Some(problem.because(&format!("this agent needs {OLDEST} or later")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::testing::TestCx;
    use villein_config::Settings;
    use villein_core::member::Versions;

    /// The sentence about a member that announces these versions, and reports this release.
    fn sentence(versions: Versions, release: Option<&str>) -> Option<String> {
        let mut test = TestCx::new(Settings::of_json("{}"));
        test.add_member("b", versions);
        let report =
            release.map(|version| HostReport { version: version.to_owned(), ..HostReport::default() });

        let cx = test.cx();
        let member = MemberHead::named(cx.node, b"b").expect("it was added");
        too_old(member, report.as_ref(), &cx).map(|problem| problem.text())
    }

    #[test]
    fn reported_release_is_compared_by_its_numbers() {
        for (version, release) in [("0.5.0", "0.5"), ("0.8.12", "0.8")] {
            let expected = format!("runs the unsupported release {release}: this agent needs 0.9 or later");
            assert_eq!(sentence(Versions::agent(5), Some(version)), Some(expected));
        }
        for version in ["0.9.0", "0.10.0", "0.11.0-dev", "0.80.1", "1.0.0", "nightly", ""] {
            assert_eq!(sentence(Versions::agent(5), Some(version)), None, "{version}");
        }
    }

    #[test]
    fn member_without_a_report_is_judged_by_its_protocol() {
        for protocol in 6..=9 {
            let found = sentence(Versions([1, protocol, 2, 2, 5, 5]), None).expect("it is too old");
            assert!(found.contains("neither votes nor gets leases"), "{found}");
        }

        let bare = Versions([1, 7, 2, 2, 7, 5]);
        for versions in [Versions::ours(5), bare, Versions::agent(5)] {
            assert_eq!(sentence(versions, None), None, "{versions:?}");
        }
    }
}
