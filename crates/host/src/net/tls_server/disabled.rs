//! Replaces this directory in a build without the feature `tls`. No server can exist, so an address with TLS serves nothing.

use std::future::Ready;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use villein_config::diagnostic::{Diagnostic, Severity};
use villein_model::io::tls::{TlsFiles, TlsOutcome, Validity};

const NO_TLS: &str = "this build has no TLS: enable the feature 'tls'";

type Transferred = Poll<io::Result<usize>>;

pub(crate) fn check(_: &TlsFiles) -> Vec<Diagnostic> {
    vec![Diagnostic::new(Severity::Error, "address", NO_TLS)]
}

/// TLS for one address.
#[derive(Debug)]
pub enum TlsServer {}

impl TlsServer {
    pub(crate) fn new() -> io::Result<TlsServer> {
        Err(io::Error::other(NO_TLS))
    }

    pub(crate) fn load(&self, _: &TlsFiles) -> TlsOutcome {
        match *self {}
    }

    pub(crate) fn validity(&self) -> Option<Validity> {
        match *self {}
    }

    pub(crate) fn accept<S>(
        self: Arc<Self>,
        _: &mut S,
        _: impl Fn(bool),
    ) -> Ready<io::Result<(Session, Admission)>> {
        match *self {}
    }
}

pub(crate) enum Admission {}

impl Admission {
    pub(crate) fn withdrawn(self) -> Ready<io::Error> {
        match self {}
    }
}

pub(crate) enum Session {}

impl Session {
    pub(crate) fn poll_read(
        &mut self,
        _: &mut Context<'_>,
        _: &mut [u8],
        _: impl FnMut(&mut Context<'_>, &mut [u8]) -> Transferred,
    ) -> Transferred {
        match *self {}
    }

    pub(crate) fn poll_write(&mut self, _: &[u8], _: impl FnMut(&[u8]) -> Transferred) -> Transferred {
        match *self {}
    }

    pub(crate) fn poll_close(&mut self, _: impl FnMut(&[u8]) -> Transferred) -> Poll<io::Result<()>> {
        match *self {}
    }
}
