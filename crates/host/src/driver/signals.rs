//! Turns the signals that the agent acts on into arrivals.
//!
//! SIGPIPE stays ignored, as Rust's runtime sets it, so that a closed connection or output causes an error and does not
//! end the process. SIGCHLD has no effect (agent.md 10), but it must not be ignored: children would
//! inherit that, and the agent could not learn how its children ended. If the agent was started
//! with SIGCHLD ignored, it therefore catches the signal. Otherwise it does not, because it would wake up at the end of
//! each child for nothing.

use crate::inbox::{Arrival, Queued, Sender};
use crate::limits;
use crate::os::process::is_ignored;
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::Signals;
use std::{io, thread};
use villein_agent::io::Input;
use villein_model::io::Signal;

/// Starts to turn SIGINT, SIGTERM, SIGHUP and SIGUSR1 into arrivals; they no longer kill the process. SIGUSR2 only
/// reaches a driver, as the news of a rejected reload.
pub(crate) fn watch(inbox: Sender) -> io::Result<()> {
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP, SIGUSR1, SIGUSR2])?;
    if is_ignored(SIGCHLD).unwrap_or(true) {
        signals.add_signal(SIGCHLD)?;
    }
    let thread = thread::Builder::new().name("signals".to_owned()).stack_size(limits::THREAD_STACK);
    thread.spawn(move || {
        for number in signals.forever() {
            let queued: Queued = match number {
                SIGINT => Arrival::Signal(Signal::Interrupt).into(),
                SIGTERM => Arrival::Signal(Signal::Terminate).into(),
                SIGHUP => Arrival::Signal(Signal::Hangup).into(),
                SIGUSR1 => Arrival::Signal(Signal::User1).into(),
                SIGUSR2 => Input::ReloadRejected.into(),
                _ => continue,
            };
            if inbox.queue_blocking(queued).is_err() {
                return;
            }
        }
    })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inbox::inbox;

    #[test]
    fn signals_arrive_unless_meaningless() {
        let (sender, mut inbox) = inbox();
        watch(sender).expect("signals can be watched");
        for (raised, signal) in
            [(SIGUSR2, None), (SIGUSR1, Some(Signal::User1)), (SIGCHLD, None), (SIGHUP, Some(Signal::Hangup))]
        {
            signal_hook::low_level::raise(raised).expect("a signal can be raised");
            let Some(signal) = signal else { continue };
            let arrived = loop {
                match inbox.take() {
                    Some(arrival) => break arrival,
                    None => thread::yield_now(),
                }
            };
            assert_eq!(arrived, Arrival::Signal(signal));
        }
    }
}
