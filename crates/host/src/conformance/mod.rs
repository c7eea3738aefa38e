//! Checks that every runtime must pass, made with real agents, sockets and children.
//!
//! A runtime's tests call [`all`] with its run function. The checks know nothing else about the runtime. Of the agent
//! they see only what an operator, a client or a peer sees: its output, its RPC port, its gossip port and its exit
//! status. Of the process they see which resources it holds. They wait for events with generous limits and do not
//! measure speed. Everything listens on free ports of the loopback address.
//!
//! The checks count the descriptors and threads of the process, catch its signals, and lower its limits for a moment.
//! So nothing else may run in the process at the same time, which [`alone`] ensures.

mod connections;
mod datagrams;
mod endings;
mod lab;
#[cfg(feature = "conformance")]
pub(crate) mod links;
mod others;
mod streams;

#[cfg(test)]
pub(crate) use self::lab::{Screen, config};
use crate::run::boot::Boot;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Run function of a runtime.
pub type Run = fn(Boot) -> io::Result<u8>;

/// Name of a check for people, and the function that panics if the runtime fails it.
type Check = (&'static str, fn(Run));

/// Lock on the process. Other tests that need the process for themselves wait until it is dropped.
#[derive(Debug)]
pub(crate) struct Alone(#[expect(dead_code, reason = "it is held, not read")] MutexGuard<'static, ()>);

/// Waits until no other test holds the lock.
pub(crate) fn alone() -> Alone {
    static PROCESS: Mutex<()> = Mutex::new(());
    // A test that panicked no longer uses the process.
    Alone(PROCESS.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Runs every check, one after the other. Panics at the first failure.
pub fn all(run: Run) {
    let _alone = alone();
    // The first agent and the first connection of a process open resources that stay, which is not a leak. So these
    // come before anything is counted.
    connections::a_refused_join(run);
    let subjects = [
        endings::CHECKS,
        streams::CHECKS,
        connections::CHECKS,
        datagrams::CHECKS,
        others::CHECKS,
        endings::LAST_CHECKS,
    ];
    for (name, check) in subjects.into_iter().flatten() {
        eprintln!("conformance: {name}");
        check(run);
    }
}
