//! The [`Client`] behind a lock, which the program's tasks share with the thread or the simulator that drives it.
//!
//! Invariant: no waker and no subscriber of the log runs while the lock is held.

use crate::client::{Client, Id};
use crate::cluster::Cluster;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

pub(crate) struct Shared {
    client: Mutex<Client>,
    /// Reads the clock of leases.
    clock: Box<dyn Fn() -> Duration + Send + Sync>,
    /// Tells the driver that there are bytes to send, or that the deadline is earlier.
    driver: Waker,
}

impl Shared {
    pub(crate) fn new(
        client: Client,
        clock: impl Fn() -> Duration + Send + Sync + 'static,
        driver: Waker,
    ) -> Shared {
        Shared { client: Mutex::new(client), clock: Box::new(clock), driver }
    }

    /// Works on the client, after setting its clock.
    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut Client) -> T) -> T {
        let mut client = self.client.lock().unwrap_or_else(PoisonError::into_inner);
        client.set_time((self.clock)());
        let result = work(&mut client);
        let (tasks, has_work) = client.take_wakeups();
        let lines = client.take_log();
        drop(client);
        if !lines.is_empty() {
            log(lines);
        }
        tasks.into_iter().for_each(Waker::wake);
        if has_work {
            self.driver.wake_by_ref();
        }
        result
    }
}

/// Logs on a thread of its own. These lines are rare, and a subscriber that blocks must not delay the end of a lease.
fn log(lines: Vec<(bool, String)>) {
    let emit = move || {
        for (is_warning, line) in lines {
            if is_warning {
                tracing::warn!("{line}");
            } else {
                tracing::info!("{line}");
            }
        }
    };
    // Without a thread, the lines are lost.
    let _ = std::thread::Builder::new().name("villein-log".to_owned()).spawn(emit);
}

/// Owns one request, subscription or timer in the client, and ends it when it is dropped.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) cluster: Cluster,
    id: Id,
}

impl Handle {
    /// `begin` stores what the new ID stands for.
    pub(crate) fn new(cluster: &Cluster, begin: impl FnOnce(&mut Client, Id)) -> Handle {
        let id = cluster.shared().with(|client| {
            let id = client.new_id();
            begin(client, id);
            id
        });
        Handle { cluster: cluster.clone(), id }
    }

    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut Client, Id) -> T) -> T {
        self.cluster.shared().with(|client| work(client, self.id))
    }

    /// Returns what `take` finds, or has the task woken at the next change.
    pub(crate) fn poll<T>(
        &self,
        cx: &Context<'_>,
        take: impl FnOnce(&mut Client, Id) -> Option<T>,
    ) -> Poll<T> {
        self.with(|client, id| {
            take(client, id).map_or_else(
                || {
                    client.io.park(id, cx.waker());
                    Poll::Pending
                },
                Poll::Ready,
            )
        })
    }

    pub(crate) async fn wait<T>(&self, mut take: impl FnMut(&mut Client, Id) -> Option<T>) -> T {
        std::future::poll_fn(|cx| self.poll(cx, &mut take)).await
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.with(Client::forget);
    }
}

/// Implements `Stream` and `next` for a type whose field is a [`Handle`]. `take` finds its next item; the stream ends when there
/// is none and the client is closed, or `is_over` says so.
macro_rules! stream {
    ($stream:ty, $item:ty, $take:expr) => {
        $crate::shared::stream!($stream, $item, $take, |client, _| client.is_closed());
    };
    ($stream:ty, $item:ty, $take:expr, $is_over:expr) => {
        impl $stream {
            /// Waits for the next item; `None` at the end. Nothing is lost if the future is dropped.
            pub async fn next(&mut self) -> Option<$item> {
                let mut stream = std::pin::Pin::new(self);
                std::future::poll_fn(|cx| futures_core::Stream::poll_next(stream.as_mut(), cx)).await
            }
        }

        impl futures_core::Stream for $stream {
            type Item = $item;

            fn poll_next(
                self: std::pin::Pin<&mut Self>,
                cx: &mut std::task::Context<'_>,
            ) -> std::task::Poll<Option<$item>> {
                use $crate::client::{Client, Id};
                let take: fn(&mut Client, Id, &$crate::Cluster) -> Option<$item> = $take;
                let is_over: fn(&Client, Id) -> bool = $is_over;
                self.0.poll(cx, |client, id| {
                    let item = take(client, id, &self.0.cluster);
                    item.map(Some).or_else(|| is_over(client, id).then_some(None))
                })
            }
        }
    };
}
pub(crate) use stream;
