//! Decides what the settings of this host expose, and which of its files hold secrets.
//!
//! Invariant: only values in effect count, so a change that waits for a restart does not end a finding.

use crate::cx::Cx;
use std::net::IpAddr;
use std::path::PathBuf;
use villein_config::{Changes, Settings, Sources};
use villein_core::text::Text;
use villein_model::exposure::{Exposure, Kind};
use villein_model::text::escape;
use villein_text::address::split_port;

/// The configuration under audit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Subject<'a> {
    pub(super) settings: &'a Settings,
    /// What the agent has started with. Its listeners do not change afterwards.
    pub(super) sources: &'a Sources,
}

/// Who can connect to a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    Trusted,
    LocalUsers,
    Network,
}

impl Reach {
    /// A host name other than `localhost` could resolve to anything, so it counts as the network.
    fn of(address: &[u8]) -> Reach {
        if address.is_empty() || address.starts_with(b"unix:") {
            return Reach::Trusted;
        }

        let address = String::from_utf8_lossy(address);
        let Ok((host, _)) = split_port(&address) else { return Reach::Network };
        let is_loopback = host.eq_ignore_ascii_case("localhost")
            || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback());
        if is_loopback { Reach::LocalUsers } else { Reach::Network }
    }
}

pub(super) fn gossip(cx: &Cx<'_>) -> Option<Exposure> {
    let (what, remedy) = if cx.node.keyring().is_none() {
        (
            "gossip is not encrypted, so anybody who reaches its port can join",
            "give all hosts an encryption key, as docs/guides/encryption.md describes",
        )
    } else if cx.settings.requires_encryption() {
        return None;
    } else {
        (
            "gossip is still sent or accepted without encryption",
            "finish the migration: turn on gossip_verify_outgoing on all hosts, and then gossip_verify_incoming",
        )
    };
    Some(Exposure::new(Kind::GossipUnencrypted, what, remedy))
}

impl Subject<'_> {
    pub(super) fn exposures(self, admits_unsigned: bool) -> Vec<Exposure> {
        let mut found = Vec::new();
        if admits_unsigned {
            found.extend(self.allowlist());
        }
        found.extend(self.rpc());
        found.extend(self.plain_http());
        found.extend(self.loopback_grants());
        found.extend(self.reused_tokens());

        if self.sources.is_binary
            && self.sources.flags.encrypt_key.as_ref().is_some_and(|key| !key.is_empty())
        {
            found.push(Exposure::new(
                Kind::SecretReadable,
                "the flag -encrypt shows an encryption key in the process list",
                "set encrypt_key in a file with mode 600 instead, restart the agent, and replace the key",
            ));
        }
        found
    }

    fn allowlist(self) -> Option<Exposure> {
        let entries: Vec<String> =
            self.settings.dynamic.exec.broad_entries().map(|at| format!("exec.allow[{at}]")).collect();
        let what = format!(
            "every member can choose arguments or code to run, without a signature: {}",
            entries.join(", ")
        );
        let remedy = "set exec.authorized_keys and exec.require_signature, or allow only fixed commands; then reload the agent";
        (!entries.is_empty()).then(|| Exposure::new(Kind::ExecUnsigned, &what, remedy))
    }

    fn rpc(self) -> Vec<Exposure> {
        const REMEDY: &str = "RPC has no TLS: set rpc_addr to 127.0.0.1:7373, and restart the agent";

        let address = self.settings.rpc_text.as_bytes();
        let reach = Reach::of(address);
        if reach == Reach::Trusted || self.settings.is_embedded {
            return Vec::new();
        }

        let mut found = Vec::new();
        let needs_token = !self.settings.dynamic.rpc_auth.is_empty();
        let anybody_changes = !needs_token && self.settings.dynamic.rpc_changes == Changes::Anybody;
        if reach == Reach::Network && (needs_token || self.settings.dynamic.has_kv_token()) {
            found.push(token_in_clear("rpc_addr", address, REMEDY));
        }
        if reach == Reach::Network && !needs_token {
            let rights = if anybody_changes { "read and change" } else { "read" };
            let what = format!(
                "anybody who reaches rpc_addr {} can {rights} the cluster's state",
                escape::line(address)
            );
            found.push(Exposure::new(Kind::RpcOpen, &what, REMEDY));
        }
        if anybody_changes {
            found.push(Exposure::new(
                Kind::LocalChanges,
                "every local user can send events, change tags and drain the host",
                "set \"rpc_changes\": \"group\", and reload the agent",
            ));
        }
        found
    }

    /// Whoever is given the weaker token for a dashboard or an application has the stronger one too.
    fn reused_tokens(self) -> Vec<Exposure> {
        let dynamic = &self.settings.dynamic;
        let read = ("http_read_token".to_owned(), &dynamic.http_read_token);
        let full = ("rpc_auth".to_owned(), &dynamic.rpc_auth);
        let mut between = vec![("http_register_token".to_owned(), &dynamic.http_register_token)];
        between.extend(
            dynamic
                .kv_tokens
                .iter()
                .enumerate()
                .map(|(at, entry)| (format!("kv_tokens[{at}]"), &entry.token)),
        );

        // Those in between may be equal, because a client of the Consul API has only one token.
        let pairs = between.iter().flat_map(|token| [(&read, token), (token, &full)]).chain([(&read, &full)]);
        let equal = pairs.filter(|((_, weaker), (_, stronger))| {
            !weaker.is_empty() && weaker.reveal() == stronger.reveal()
        });
        equal
            .map(|((weaker, _), (stronger, _))| {
                let what = format!("{weaker} equals {stronger}, so its holders have those rights too");
                Exposure::new(
                    Kind::TokenReused,
                    &what,
                    &format!("replace {stronger} with the output of 'villein keygen', and reload the agent"),
                )
            })
            .collect()
    }

    /// Without any token, these listeners refuse all other hosts.
    fn plain_http(self) -> Vec<Exposure> {
        const REMEDY: &str =
            "add an entry for that address to \"tls\", restart the agent, and replace the tokens";

        let dynamic = &self.settings.dynamic;
        let tokens = [&dynamic.rpc_auth, &dynamic.http_read_token, &dynamic.http_register_token];
        if tokens.iter().all(|token| token.is_empty()) && !dynamic.has_kv_token() {
            return Vec::new();
        }

        let mut found = Vec::new();
        let at_start = &self.sources.merged;
        for (key, addresses) in [("http_addr", &at_start.http_addr), ("consul_addr", &at_start.consul_addr)] {
            for address in addresses {
                if Reach::of(address) == Reach::Network && !at_start.has_tls(address) {
                    found.push(token_in_clear(key, address, REMEDY));
                }
            }
        }
        found
    }

    fn loopback_grants(self) -> Vec<Exposure> {
        let has_tcp =
            |addresses: &[Text]| addresses.iter().any(|address| Reach::of(address) != Reach::Trusted);
        let has_consul = has_tcp(&self.sources.merged.consul_addr);

        let mut found = Vec::new();
        if self.settings.dynamic.http_register_loopback
            && (has_consul || has_tcp(&self.sources.merged.http_addr))
        {
            found.push(Exposure::new(
                Kind::LocalChanges,
                "every local user can register instances, and so receive the traffic of any service",
                "replace http_register_loopback with http_register_token",
            ));
        }
        if self.settings.dynamic.consul_maintenance_loopback && has_consul {
            found.push(Exposure::new(
                Kind::LocalChanges,
                "every local user can take this host out of service",
                "remove consul_maintenance_loopback, and give those clients a Unix socket in consul_addr",
            ));
        }
        for (at, entry) in self.settings.dynamic.kv_tokens.iter().enumerate() {
            if has_consul && entry.token.is_empty() {
                let rights = if entry.writes { "read and write" } else { "read" };
                let what = format!("every local user can {rights} the keys of kv_tokens[{at}]");
                found.push(Exposure::new(
                    Kind::SecretReadable,
                    &what,
                    "replace \"loopback\" in that entry with a \"token\"",
                ));
            }
        }
        found
    }

    /// The files with secrets, apart from the configuration and generated files.
    pub(super) fn private_files(self) -> Vec<PathBuf> {
        let Subject { settings, sources } = self;
        let replaced_keys = settings.keyring_file.as_ref().map(|path| path.with_added_extension("replaced"));
        let named =
            [&settings.keyring_file, &replaced_keys, &sources.merged.join_token_file, &sources.merged.record];

        let mut paths: Vec<PathBuf> = named.into_iter().flatten().cloned().collect();
        paths.extend(["store", "values"].into_iter().filter_map(|extension| settings.state_file(extension)));
        paths.extend(settings.dynamic.tls.iter().map(|files| files.key_file.clone()));
        paths
    }
}

fn token_in_clear(key: &str, address: &[u8], remedy: &str) -> Exposure {
    let what = format!("{key} {} takes tokens from the network without TLS", escape::line(address));
    Exposure::new(Kind::TokenInClear, &what, remedy)
}
