//! The kernel's network stack, as a guard and `hold-address` use it.

use std::io;

use crate::AddressHolder;
use rustix::event::{PollFd, PollFlags};
use villein_host::net::floating::Kernel;
use villein_model::floating::{AddressGroup, KernelEvent, KernelRequest};

/// The connection to the kernel. An empty group has none.
pub(super) struct Network {
    kernel: Option<Kernel>,
    events: Vec<KernelEvent>,
}

impl Network {
    pub(super) fn open(group: &AddressGroup) -> io::Result<Network> {
        let kernel = (!group.is_empty()).then(|| Kernel::open(group)).transpose()?;
        Ok(Network { kernel, events: Vec::new() })
    }

    /// Performs a request of `holder`, as far as its lease still allows.
    pub(super) fn perform(&mut self, request: KernelRequest, holder: &AddressHolder) {
        if request == KernelRequest::Read {
            self.events.retain(|event| !matches!(event, KernelEvent::State(_)));
        }
        if let Some((kernel, request)) =
            self.kernel.as_mut().zip(holder.revalidate(super::guard::now(), request))
        {
            kernel.perform(request, &mut self.events);
        }
    }

    /// Collects the kernel's notifications.
    pub(super) fn receive(&mut self) {
        if let Some(kernel) = &mut self.kernel {
            kernel.receive(&mut self.events);
        }
    }

    pub(super) fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    pub(super) fn next_event(&mut self) -> Option<KernelEvent> {
        self.has_events().then(|| self.events.remove(0))
    }

    pub(super) fn watched(&self) -> impl Iterator<Item = PollFd<'_>> {
        self.kernel.iter().flat_map(Kernel::fds).map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN))
    }
}
