//! The parts that wait for a time, in one table: a part cannot have a deadline and miss its turn.
//!
//! All parts have their turn after each input, in the order of the table, because some also look at what others have done.

use super::Agent;
use crate::cx::Cx;
use crate::io::Outbox;
use villein_core::time::Instant;

/// Each row is `time at which the part is due => its turn`.
macro_rules! timers {
    ($agent:ident, $cx:ident; $($due:expr => $turn:expr,)+) => {
        impl Agent {
            pub(super) fn parts_deadline(&self) -> Option<Instant> {
                let $agent = self;
                [$($due),+].into_iter().flatten().min()
            }

            pub(super) fn give_turns(&mut self, out: &mut Outbox) {
                let $agent = self;
                with_cx!($agent, out, |$cx| { $($turn;)+ });
            }
        }
    };
}

timers! {
    agent, cx;
    agent.discovery.as_ref().map(crate::features::cluster::discovery::Discovery::deadline) => {
        if let Some(discovery) = agent.discovery.as_mut().filter(|discovery| discovery.deadline() <= cx.clock.now) {
            discovery.handle(villein_core::mdns::Input::Tick, cx);
        }
    },
    agent.lifecycle.deadline() => agent.lifecycle.on_tick(cx),
    agent.seeds.deadline() => agent.seeds.on_tick(cx),
    agent.invoker.deadline() => agent.invoker.on_tick(cx),
    agent.certainty.deadline() => {
        if let Some(contact) = agent.certainty.poll(agent.send_failures.is_mute(), cx) {
            agent.invoker.on_contact(contact, cx);
        }
    },
    agent.follower.deadline() => agent.follower.on_tick(agent.certainty.stale_reason_for_files(), cx),
    agent.work.deadline(agent.clock) => agent.work.on_tick(agent.heed.barrier.awaits_service(), cx),
    None => agent.exec.requests.on_tick(cx),
    agent.exec.runner.deadline() => agent.exec.runner.on_tick(cx),
    agent.doctor.deadline() => agent.doctor.on_tick(cx),
    agent.duties.deadline() => {
        agent.duties.on_tick(agent.work.is_in_service(), cx);
        if agent.lifecycle.is_clearing() && agent.duties.is_stopped() {
            agent.lifecycle.on_cleared(cx);
        }
    },
    agent.surveys.deadline() => agent.surveys.on_tick(cx),
    None => agent.heed.responder.on_tick((&mut agent.follower, &mut agent.names), cx),
    agent.heed.barrier.deadline() => {
        agent.heed.barrier.on_tick((&mut agent.follower, &mut agent.names), (&agent.work, &agent.duties), cx);
    },
    agent.names.deadline() => agent.names.on_tick(cx),
    agent.http.deadline() => agent.http.on_tick(cx),
    agent.rpc.deadline() => agent.rpc.on_tick(cx),
}
