//! Inputs and actions that were added after release 0.3.0, which froze [`Input`] and [`Action`].
//!
//! A new one is a variant of [`ExtInput`] or [`ExtAction`]. They own their data, so the host's inbox and the
//! [`Outbox`](super::Outbox) carry them as they are. Recordings identify variants by position: append, never reorder.
//!
//! Invariant: an agent emits an [`ExtAction`] only after [`ExtInput::Enable`], which the released functions cannot send.

use super::{Action, ChildId, FileContents, Input};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;
use std::net::SocketAddr;
use villein_core::time::Duration;

/// Input that the released [`Input`] cannot express.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ExtInput {
    /// The driver performs [`ExtAction`]s. Comes before all other inputs. It is an input so that a replay knows it too.
    Enable,
    /// The answer to [`ExtAction::CheckWritable`]: the paths that cannot be written, each with the error.
    Unwritable(Vec<(Vec<u8>, String)>),
    /// The next bytes of the response to the [`ExtAction::UnixRequest`] with this number.
    UnixData(u64, FileContents),
    /// That response has ended, or has failed with this error. Nothing follows it.
    UnixEnd(u64, Option<String>),
}

/// Action that the released [`Action`] cannot express.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub enum ExtAction {
    /// List the TCP and UDP sockets that listen on these ports. It ends like a [`Probe`](super::Probe), with a line
    /// `ADDRESS:PORT` for each. A socket on `[::]` that also accepts IPv4 has a second line with `0.0.0.0`.
    ListListeners {
        /// Identifies the answer.
        id: ChildId,
        /// The ports.
        ports: Vec<u16>,
    },
    /// Test whether the files at these paths could be written, without changing them.
    CheckWritable(Vec<Vec<u8>>),
    /// Connect over TCP, and wait a moment. It ends like a [`Probe`](super::Probe), and fails if the other side closes the
    /// connection without a word.
    ProbeAccepts {
        /// Identifies the answer.
        id: ChildId,
        /// Where to connect.
        addr: SocketAddr,
        /// Time for all of it.
        longest: Duration,
    },
    /// Connect to a Unix socket, send a request, and report what comes back until the other side closes.
    UnixRequest {
        /// Identifies the response. No number is used twice.
        id: u64,
        /// Path of the socket.
        socket: Vec<u8>,
        /// The bytes to send.
        request: String,
    },
    /// Close the connection of such a request. Inputs for it that are under way still arrive.
    UnixClose(u64),
}

/// Any input of an agent.
#[derive(Clone)]
pub enum AnyInput<'a> {
    /// An input of the released interface.
    Released(Input<'a>),
    /// A later one.
    Extension(ExtInput),
}

/// Any action of an agent.
#[derive(Clone, Copy, PartialEq)]
pub enum AnyAction<'a> {
    /// An action of the released interface.
    Released(Action<'a>),
    /// A later one.
    Extension(&'a ExtAction),
}

impl<'a> From<Input<'a>> for AnyInput<'a> {
    fn from(input: Input<'a>) -> AnyInput<'a> {
        AnyInput::Released(input)
    }
}

impl From<ExtInput> for AnyInput<'_> {
    fn from(input: ExtInput) -> Self {
        AnyInput::Extension(input)
    }
}

impl fmt::Debug for AnyInput<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AnyInput::Released(input) => input.fmt(f),
            AnyInput::Extension(input) => input.fmt(f),
        }
    }
}

impl fmt::Debug for AnyAction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AnyAction::Released(action) => action.fmt(f),
            AnyAction::Extension(action) => action.fmt(f),
        }
    }
}

/// Released actions keep their bytes, and so old recordings keep their digests. The others get a variant index that no
/// released action has.
impl Serialize for AnyAction<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            AnyAction::Released(action) => action.serialize(serializer),
            AnyAction::Extension(action) => {
                serializer.serialize_newtype_variant("Action", u32::MAX, "Extension", action)
            }
        }
    }
}
