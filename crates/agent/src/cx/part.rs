//! The interface of the records, monitors and operations. `agent/parts.rs` lists them.
//!
//! It has the shape of a feature's: one method takes all inputs, and one says when a tick is due. Unlike a feature, such a part
//! reads other parts, so it names them as its *peers*.

use super::Cx;
use super::fanout::Answers;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::time::Instant;
use villein_model::io::{ChildId, ChildStatus, FileContents, FileId};

/// A part of the agent above the features.
pub(crate) trait Part {
    /// The other parts that this one works on.
    type Peers<'a>;

    /// Handles one input. A part that only remembers what the agent gives it needs none.
    ///
    /// Every input of the agent ends with a tick for each part. Inlining this method reduces that to the part's own tests.
    fn handle(&mut self, _input: Input<'_>, _peers: Self::Peers<'_>, _cx: &mut Cx<'_>) {}

    /// When it needs a [`Tick`](Input::Tick) at the latest.
    fn deadline(&self) -> Option<Instant> {
        None
    }
}

/// A step in the life of the agent, which all parts get, or the outcome of something that this part has started.
#[derive(Clone, Copy)]
pub(crate) enum Input<'a> {
    /// The process has started, and this host has not announced its instances yet.
    Restore,
    /// The rest of the start.
    Start,
    /// The context has new settings.
    Reload,
    /// Ends every input of the agent, because parts wait for the state of several features. An idle one returns at once.
    Tick,
    /// The process is about to exit.
    Exit,

    /// A child or a probe has ended, with the last bytes of its output.
    Child(ChildId, &'a ChildStatus, &'a [u8]),
    /// An operation on a file has ended.
    File(FileId, &'a Result<Option<FileContents>, &'a str>),
    /// A call has brought a message, or has been lost.
    Call(StreamId, &'a CallNews),
    /// The fan-out with this number has ended.
    Answers(u64, &'a Answers),
}
