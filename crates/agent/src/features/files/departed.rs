//! Members with the status `left` that may come back, and so keep their name in a hosts file.
//!
//! A host that reboots announces it, and is expected for its `away_time`. Serf and releases before 0.3 leave at every
//! restart, so their leave is final only after [`LEAVE_GRACE`]. Any other leave is final at once.

use crate::cx::Cx;
use villein_core::Node;
use villein_core::member::{Absence, MemberHead, Status};
use villein_core::time::{Duration, Instant};

/// Time for which a member stays in a hosts file after a leave that may be a restart. It covers a restart or an upgrade of
/// its agent; a host that is gone for good should not resolve for much longer.
const LEAVE_GRACE: Duration = Duration::from_secs(60);

/// Whether this member has left, but may only be rebooting or restarting.
pub(crate) fn may_return(name: &[u8], node: &Node) -> bool {
    node.absence(name) == Some(Absence::Away) || grace_left(name, node).is_some()
}

/// Time at which the next grace period ends. The member table does not change then.
pub(super) fn next_expiry(cx: &Cx<'_>) -> Option<Instant> {
    if cx.node.stats().left == 0 {
        return None;
    }
    let left = MemberHead::all(cx.node).filter(|member| member.status == Status::Left);
    let first = left.filter_map(|member| grace_left(member.name, cx.node)).min()?;
    // The node's clock stands still between its inputs, so a tiny remainder could wake the agent again and again.
    Some(cx.clock.now + first.max(Duration::from_secs(1)))
}

/// Remaining grace period of a member whose leave may be a restart.
fn grace_left(name: &[u8], node: &Node) -> Option<Duration> {
    let left = LEAVE_GRACE.checked_sub(node.gone_for(name)?).filter(|left| !left.is_zero())?;
    let member = MemberHead::named(node, name).filter(|member| member.status == Status::Left)?;
    // With `-dialect=serf` this agent does not hear announcements either.
    let is_final = member.versions.know_absences()
        && MemberHead::named(node, node.name()).is_some_and(|own| own.versions.know_absences());
    (!is_final).then_some(left)
}
