//! The event loops, and the agent against the operating system: users, limits and disks.

/// The everyday binary runs these tests on smol.
macro_rules! agent_tests {
    ($($name:ident),+ $(,)?) => {
        tests_on!(glommio, Glommio, $($name),+);
    };
}

#[path = "../../../../cli/tests/cli/agents/mod.rs"]
pub(crate) mod agents;
mod crashes;
mod disks;
mod event_loops;
mod listeners;
mod permissions;
mod restarts;
mod rpc_clients;
mod selection;
mod validate;
mod write_order;
