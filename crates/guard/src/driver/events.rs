//! Events from a guard's threads to its main loop.

use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::mpsc::{Receiver, Sender, channel};

use crate::Input;
use villein_rpc::Client;

/// Something that a thread has done.
#[derive(Debug)]
pub(super) enum GuardEvent {
    Input(Input),
    /// There is a connection to an agent again.
    Connected(Box<Client>),
    /// The probe with this number has ended.
    Probed(u64, villein_host::children::probe::Probed),
    /// The guard has locked its state file, which shows others that it is alive.
    Kept,
}

/// Receives events. Its descriptor is readable when some are pending.
#[derive(Debug)]
pub(super) struct Inbox {
    news: Receiver<GuardEvent>,
    bell: PipeReader,
}

/// Sends events.
#[derive(Debug)]
pub(super) struct EventSender {
    news: Sender<GuardEvent>,
    bell: PipeWriter,
}

pub(super) fn channels() -> io::Result<(EventSender, Inbox)> {
    let ((news, received), (reader, bell)) = (channel(), io::pipe()?);
    rustix::io::ioctl_fionbio(&reader, true)?;
    Ok((EventSender { news, bell }, Inbox { news: received, bell: reader }))
}

impl EventSender {
    pub(super) fn try_clone(&self) -> io::Result<EventSender> {
        Ok(EventSender { news: self.news.clone(), bell: self.bell.try_clone()? })
    }

    pub(super) fn send(&self, news: GuardEvent) {
        // Sending fails only if the guard is exiting.
        if self.news.send(news).is_ok() {
            let _ = (&self.bell).write_all(b"!");
        }
    }
}

impl Inbox {
    pub(super) fn next(&mut self) -> Option<GuardEvent> {
        let mut rung = [0; 64];
        while self.bell.read(&mut rung).is_ok_and(|length| length == rung.len()) {}
        self.news.try_recv().ok()
    }
}

impl AsFd for Inbox {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.bell.as_fd()
    }
}
