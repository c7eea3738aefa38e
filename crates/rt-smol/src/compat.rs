//! Adapters for programs written against earlier releases. The workspace does not use them.

use crate::Smol;
use villein_host::serve::EventLoop;

/// A watched socket. Release 0.1.0 had a struct of this name, without fields or methods.
pub type Readiness = <Smol as EventLoop>::Watch;
