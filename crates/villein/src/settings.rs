//! Turns a [`Builder`] into the settings of an agent, and the agent's messages into the builder's terms.

use crate::builder::Builder;
use crate::error::Error;
use crate::log::Log;
use std::net::{IpAddr, SocketAddr};
use villein_config::enrollment::keyring_path;
use villein_config::{File, Sources, values};
use villein_core::crypto::{Key, Keyring};
use villein_model::join_token::JoinToken;

/// The agent's flags and keys, and the methods that set them.
const METHODS: [(&str, &str); 16] = [
    ("-advertise", "Builder::advertise"),
    ("-bind", "Builder::bind"),
    ("-iface", "Builder::interface"),
    ("-label", "Builder::label"),
    ("-node", "Builder::new"),
    ("node_name", "Builder::new"),
    ("-encrypt", "Builder::key"),
    ("encrypt_key", "Builder::key"),
    ("lease_voters", "Builder::voters"),
    ("-retry-join", "Builder::seeds"),
    ("retry_join", "Builder::seeds"),
    ("-rpc-addr", "Builder::rpc_address"),
    ("rpc_addr", "Builder::rpc_address"),
    ("-snapshot", "Builder::state_dir"),
    ("snapshot_path", "Builder::state_dir"),
    ("keyring_file", "Builder::state_dir"),
];

impl Builder {
    /// Checks all that does not depend on the machine.
    pub(crate) fn sources(&self) -> Result<(Sources, Option<Keyring>), Error> {
        let invalid = |method: &str, why: &str| Error::InvalidConfig(reworded(&format!("{method}: {why}")));
        let mut merged = File { log_level: Some(Log::level().into()), ..self.settings.clone() };
        for problem in merged.hide_join_tokens() {
            let method = reworded(&problem.key);
            tracing::warn!(
                "{method} was given a join token, which is secret: pass it to Builder::join_token"
            );
        }
        if let Some(seed) = merged.retry_join.iter().map(ToString::to_string).find(|seed| !is_address(seed)) {
            return Err(invalid(
                "Builder::seeds",
                &format!("{seed:?} is no HOST or HOST:PORT; give each seed as an item of its own"),
            ));
        }
        if let Some(problem) = values::problems(&merged).into_iter().chain(values::conflicts(&merged)).next()
        {
            return Err(invalid(&problem.key, &problem.reason));
        }
        let token = self.join_token.as_ref().map(|token| JoinToken::decode(token.as_bytes())).transpose();
        let token = token.map_err(|why| invalid("Builder::join_token", &why.to_string()))?;
        let own = values::key(&merged)
            .and_then(|key| key.map(values::keyring).transpose())
            .map_err(|why| invalid("Builder::key", &why))?;
        let others: Result<Vec<Key>, _> =
            self.other_keys.iter().map(|key| Key::from_base64(key.trim())).collect();
        let others =
            others.map_err(|_| invalid("Builder::accept_key", "it is no key from 'villein keygen'"))?;
        let mut keys = own.iter().map(Keyring::primary).chain(token.iter().map(|token| &token.key)).cloned();
        let keyring = match keys.next() {
            Some(primary) => Some(
                Keyring::new(primary, keys.chain(others))
                    .map_err(|why| invalid("Builder::accept_key", &why.to_string()))?,
            ),
            None if others.is_empty() => None,
            None => return Err(invalid("Builder::accept_key", "it needs Builder::key as well")),
        };
        (merged.encrypt_key, merged.keyring_file) = (None, keyring.as_ref().and(keyring_path(&merged)));
        let mut sources = Sources { merged, is_embedded: true, ..Sources::default() };
        sources.enrollment.cluster = token.map(|token| token.cluster);
        Ok((sources, keyring))
    }
}

/// Names methods in place of flags and keys. A path or a name that only contains one stays as it is.
pub(crate) fn reworded(text: &str) -> String {
    let is_border = |character: char| character.is_whitespace() || "(),:;='".contains(character);
    let reword = |piece: &str| {
        let word = piece.trim_end_matches(is_border).trim_end_matches('.');
        [
            METHODS.iter().find(|(name, _)| *name == word).map_or(word, |(_, method)| method),
            &piece[word.len()..],
        ]
        .concat()
    };
    text.split_inclusive(is_border).map(reword).collect()
}

/// Whether a seed can ever work. As in Serf, it may begin with `NAME/`.
fn is_address(seed: &str) -> bool {
    let address = seed.split_once('/').map_or(seed, |(_, address)| address).trim();
    let (host, port) = address.split_once(':').unwrap_or((address, "1"));
    let is_name = !host.is_empty() && !host.contains([',', '/', ' ']) && port.parse::<u16>().is_ok();
    let bare = address.trim_matches(['[', ']']).split('%').next().unwrap_or_default();
    is_name || address.parse::<SocketAddr>().is_ok() || bare.parse::<IpAddr>().is_ok()
}
