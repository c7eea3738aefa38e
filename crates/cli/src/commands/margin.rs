//! Asks the agent whether the quorum can spare its host (rpc.md 12).

use villein_rpc::release::is_at_least;
use villein_rpc::voters::{Margin, MarginFor};
use villein_rpc::{Client, Request, RpcError};

/// Returns `None` for an agent before release 0.6 or of Serf, which would close the connection.
pub(super) fn ask(client: &mut Client, intent: &str, reserves: bool) -> Result<Option<Margin>, RpcError> {
    if !is_at_least(&client.stats()?, [0, 6]) {
        return Ok(None);
    }
    client.call(&Request::Margin(MarginFor { intent: intent.into(), reserves })).map(Some)
}
