//! The rule about the probes before a drain. A false report of one would refuse a drain that is safe.

use super::{Oracle, Rule, Verdict};
use crate::agents::plan::{host_named, time};
use crate::agents::site::SiteWorld;
use villein_rpc::response::UnreachableBackends;

impl Oracle {
    pub(super) fn backends(&mut self, world: &mut SiteWorld<'_>) -> Verdict {
        for (sent, status) in world.follow_probes() {
            for UnreachableBackends { node, backends } in &status.unreachable {
                let balancer = host_named(&node.to_string());
                for backend in backends {
                    let addr = backend.to_string().parse().expect("a backend is an address");
                    let failed_at = world.env.backend_probes.failures.get(&(balancer, addr));
                    self.require(Rule::ProbesAreTrue, failed_at.is_some_and(|at| *at >= sent), || {
                        let sent = time(sent);
                        format!(
                            "{node} calls {backend} unreachable, but no connection has failed since {sent}"
                        )
                    })?;
                }
            }
        }
        Ok(())
    }
}
