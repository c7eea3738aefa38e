//! Chooses the event loop that runs the agent.
//!
//! smol is always available; glommio is a feature of this crate. If io_uring is forbidden, as in many containers, the
//! agent runs on smol instead.

use std::io;
use villein_config::Runtime;
use villein_host::boot::Boot;
use villein_host::start::Chosen;

/// Event loop that is ready to run on this thread.
pub(super) enum EventLoop {
    /// Event loop over epoll.
    Smol,
    /// Event loop over io_uring.
    #[cfg(feature = "glommio")]
    Glommio(villein_rt_glommio::Glommio),
}

/// Creates the configured event loop. Falls back to smol, with a warning, if that fails.
pub(super) fn choose(wanted: Runtime) -> Chosen<EventLoop> {
    let (event_loop, warning) = match wanted {
        Runtime::Auto | Runtime::Smol => (EventLoop::Smol, None),
        Runtime::Glommio => glommio().map_or_else(
            |why| (EventLoop::Smol, Some(format!("the agent runs on smol instead of glommio: {why}"))),
            |event_loop| (event_loop, None),
        ),
    };
    Chosen { name: event_loop.name(), event_loop, warning }
}

#[cfg(feature = "glommio")]
fn glommio() -> Result<EventLoop, String> {
    villein_rt_glommio::Glommio::new().map(EventLoop::Glommio)
}

#[cfg(not(feature = "glommio"))]
fn glommio() -> Result<EventLoop, String> {
    Err("this binary was built without glommio".to_owned())
}

impl EventLoop {
    /// Name of the event loop in the configuration.
    fn name(&self) -> &'static str {
        match *self {
            EventLoop::Smol => "smol",
            #[cfg(feature = "glommio")]
            EventLoop::Glommio(_) => "glommio",
        }
    }

    /// Runs the agent until it exits, and returns its exit status.
    pub(super) fn run(self, boot: Boot) -> io::Result<u8> {
        match self {
            EventLoop::Smol => villein_rt_smol::run(boot),
            #[cfg(feature = "glommio")]
            EventLoop::Glommio(event_loop) => event_loop.run(boot),
        }
    }
}
