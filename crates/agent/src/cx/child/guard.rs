//! The variables by which a guard, and each command that it runs, finds this agent.

use crate::cx::Cx;
use villein_config::Settings;

pub(crate) fn agent_variables(cx: &Cx<'_>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut env = vec![
        (b"SERF_SELF_NAME".to_vec(), cx.node.name().to_vec()),
        (b"SERF_RPC_ADDR".to_vec(), rpc_address(cx.settings)),
    ];
    env.extend(token(cx.settings).map(|token| (b"SERF_RPC_AUTH".to_vec(), token.to_vec())));
    env
}

/// The token that guards need. The socket needs none, and then they get none: a duty may start services of other users, and the
/// token is as good as root.
pub(crate) fn token(settings: &Settings) -> Option<&[u8]> {
    let token = &settings.dynamic.rpc_auth;
    (!token.is_empty() && settings.rpc_socket.is_none()).then(|| token.reveal())
}

fn rpc_address(settings: &Settings) -> Vec<u8> {
    match &settings.rpc_socket {
        Some(path) => [b"unix:", path.as_os_str().as_encoded_bytes()].concat(),
        None => settings.rpc_text.clone().into_bytes(),
    }
}
