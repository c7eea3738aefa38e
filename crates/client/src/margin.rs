//! Asks the agent whether the quorum can spare its host (rpc.md 12).

use villein_rpc::voters::{Margin, MarginFor};
use villein_rpc::{Client, Request, RpcError};

/// Returns `None` for an agent that is not current. `leave` works with those too.
pub fn ask(client: &mut Client, intent: &str, reserves: bool) -> Result<Option<Margin>, RpcError> {
    if !super::is_current(client)? {
        return Ok(None);
    }
    client.call(&Request::Margin(MarginFor { intent: intent.into(), reserves })).map(Some)
}
