//! Has the load balancers connect to the backends that a drain would leave them.
//!
//! By default, a backend is probed only when it enters a file, so the reports know nothing of a later change to a firewall.

use std::net::SocketAddr;

use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::cx::ids::FanOutOwner;
use crate::problems::reports::gathered::Gathered;
use crate::view::View;
use villein_core::member::Member;
use villein_core::text::Text;
use villein_model::limits::DRAIN_PROBES;
use villein_model::peer::PeerMessage;
use villein_rpc::response::UnreachableBackends;

/// Asks the hosts that probe backends. Returns the number of the fan-out, or `None` if there is nothing to ask.
pub(super) fn ask(
    backends: &[Text],
    gathered: Option<&Gathered>,
    view: View<'_>,
    cx: &mut Cx<'_>,
) -> Option<u64> {
    let parsed = backends.iter().filter_map(|backend| backend.to_string().parse().ok());
    let addrs: Vec<SocketAddr> = parsed.take(DRAIN_PROBES).collect();
    if addrs.is_empty() || cx.stale.is_some() {
        return None;
    }

    let reports = gathered.into_iter().flat_map(|gathered| &gathered.reports);
    let probing =
        reports.filter(|(_, report)| report.as_ref().is_ok_and(|report| report.details.probes_backends));
    let mut balancers: Vec<Member> = probing.filter_map(|(name, _)| cx.node.member(name)).collect();
    if view.backends.has_any() {
        balancers.push(cx.node.local_member());
    }
    if balancers.is_empty() {
        return None;
    }

    let questions = balancers.into_iter().map(|member| (member, PeerMessage::ProbeBackends(addrs.clone())));
    Some(cx.fan_out(FanOutOwner::Status, questions))
}

/// The failures in the answers. A host that gives no answer has shown none.
pub(super) fn failures(answers: &Answers) -> Vec<UnreachableBackends> {
    let mut all = Vec::new();
    for (node, answer) in answers {
        if let Some(PeerMessage::UnreachableBackends(addrs)) =
            answer.as_deref().ok().and_then(PeerMessage::decode)
            && !addrs.is_empty()
        {
            let backends = addrs.iter().take(DRAIN_PROBES).map(|addr| addr.to_string().into()).collect();
            all.push(UnreachableBackends { node: node.clone(), backends });
        }
    }
    all
}
