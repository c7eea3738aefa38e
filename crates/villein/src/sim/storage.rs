//! A storage service outside the cluster. `hosts` decides when its requests and replies arrive.
//!
//! Invariant: a request that has been sent takes effect, whatever happens to its sender.

use super::timeline::{Seconds, Timeline};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;
use std::{error, fmt, future};

/// Longest way of a request or a reply, without faults.
pub(super) const LATENCY_MAX: Duration = Duration::from_millis(20);

/// Takes effect when it is called, and returns the reply.
pub(super) type Request = Box<dyn FnOnce() -> Reply>;
/// Wakes the sender of a request.
pub(super) type Reply = Box<dyn FnOnce()>;

/// A value in a database outside the cluster, with its history. Create it with [`Simulation::storage`](super::Simulation::storage), and
/// give each program a clone.
///
/// A request takes up to 20 ms, and so does its reply. The request of a [partitioned](super::Simulation::partition) host arrives when
/// the partition ends. As on a real network, it cannot be recalled: it takes effect even if its future was dropped or its host has
/// crashed. An old leader's write may thus arrive after a new leader's, which only [`write_fenced`](Storage::write_fenced) rejects.
///
/// The timeline shows the writes that are late or rejected, or that come from another host than the one before.
pub struct Storage<T> {
    state: Rc<RefCell<State<T>>>,
    outbox: Weak<RefCell<Vec<Request>>>,
    timeline: Timeline,
}

struct State<T> {
    history: Vec<T>,
    highest_token: u64,
    last_writer: Option<String>,
}

impl<T: Clone + fmt::Debug + 'static> Storage<T> {
    /// Writes a value unconditionally.
    pub async fn write(&self, value: T) {
        self.send_write(None, value).await.expect("only a write with a token is rejected");
    }

    /// Writes a value, unless the storage has seen a higher [fencing token](crate::Lease::token) when the request arrives.
    pub async fn write_fenced(&self, token: u64, value: T) -> Result<(), StaleToken> {
        self.send_write(Some(token), value).await
    }

    /// Reads the value that was written last.
    pub async fn read(&self) -> Option<T> {
        self.send(|state| state.history.last().cloned()).await
    }

    /// All values that were written, in the order of their arrival. This is for assertions, so it takes no time.
    pub fn history(&self) -> Vec<T> {
        self.state.borrow().history.clone()
    }

    pub(super) fn new(outbox: &Rc<RefCell<Vec<Request>>>, timeline: Timeline) -> Storage<T> {
        let state = State { history: Vec::new(), highest_token: 0, last_writer: None };
        Storage { state: Rc::new(RefCell::new(state)), outbox: Rc::downgrade(outbox), timeline }
    }

    async fn send_write(&self, token: Option<u64>, value: T) -> Result<(), StaleToken> {
        let timeline = self.timeline.clone();
        let (host, sent) = (timeline.running().unwrap_or_default(), timeline.now());
        self.send(move |state| {
            let what = || format!("{value:?}, sent at {}", Seconds(sent));
            if let Some(token) = token.filter(|token| *token < state.highest_token) {
                let error = StaleToken { token, highest: state.highest_token };
                timeline.record(&host, format_args!("storage: rejected {}: {error}", what()));
                return Err(error);
            }
            if timeline.now() > sent + LATENCY_MAX || state.last_writer.as_ref() != Some(&host) {
                let fencing = if token.is_some() { "" } else { " without a fencing token" };
                timeline.record(&host, format_args!("storage: wrote {}{fencing}", what()));
            }
            (state.highest_token, state.last_writer) = (token.unwrap_or(state.highest_token), Some(host));
            state.history.push(value);
            Ok(())
        })
        .await
    }

    async fn send<R: 'static>(&self, operation: impl FnOnce(&mut State<T>) -> R + 'static) -> R {
        let (outcome, waker) = (Rc::new(Cell::new(None)), Rc::new(RefCell::new(Waker::noop().clone())));
        let (state, slot, sender) = (self.state.clone(), outcome.clone(), waker.clone());
        let request: Request = Box::new(move || {
            let result = operation(&mut state.borrow_mut());
            Box::new(move || {
                slot.set(Some(result));
                sender.borrow().wake_by_ref();
            })
        });
        self.outbox.upgrade().expect("a storage works only in its own simulation").borrow_mut().push(request);
        future::poll_fn(|cx| {
            waker.borrow_mut().clone_from(cx.waker());
            outcome.take().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

impl<T> Clone for Storage<T> {
    fn clone(&self) -> Storage<T> {
        Storage { state: self.state.clone(), outbox: self.outbox.clone(), timeline: self.timeline.clone() }
    }
}

impl<T: fmt::Debug> fmt::Debug for Storage<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Storage").field("history", &self.state.borrow().history).finish_non_exhaustive()
    }
}

/// A [`Storage`] has rejected a write, because the holder of a later lease has written already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StaleToken {
    /// The fencing token of the write.
    pub token: u64,
    /// The highest one that the storage has seen.
    pub highest: u64,
}

impl fmt::Display for StaleToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "fencing token {} is lower than {}", self.token, self.highest)
    }
}

impl error::Error for StaleToken {}
