//! Permissions of HTTP clients.
//!
//! On the Unix socket, the file mode controls access. Over TCP, loopback clients may read as long as no token is configured;
//! all other reads, and all writes, need a token, except what `http_register_loopback` and `consul_maintenance_loopback` allow.
//!
//! Any web site can make a browser send requests to this machine. So the
//! `Host` header must name this host, and cross-origin requests are refused.

use super::request::Request;
use super::response::{Refusal, refuse};
use crate::api::access::{Grant, Need};
use crate::api::rpc::equal_in_constant_time;
use std::net::{IpAddr, SocketAddr};
use villein_config::Settings;
use villein_core::text::Secret;
use villein_model::account::Account;
use villein_model::io::conn::{CATALOG_PEER, is_on_socket};
use villein_text::address::split_port;

/// Whether a request has a token that is none of this agent's.
pub(crate) fn has_wrong_token(request: &Request, peer: SocketAddr, settings: &Settings) -> bool {
    let is_given = request.token.as_ref().is_some_and(|token| !token.is_empty() && !is_on_socket(peer));
    is_given
        && tokens(settings).any(|token| !token.is_empty())
        && !tokens(settings).any(|token| knows(request, token))
}

fn tokens(settings: &Settings) -> impl Iterator<Item = &Secret> {
    [&settings.dynamic.rpc_auth, &settings.dynamic.http_read_token, &settings.dynamic.http_register_token]
        .into_iter()
        .chain(kv_tokens(settings))
}

fn kv_tokens(settings: &Settings) -> impl Iterator<Item = &Secret> {
    settings.dynamic.kv_tokens.iter().map(|entry| &entry.token)
}

/// The keys of the store that a client of the Consul API may use.
pub(crate) fn grant(request: &Request, peer: SocketAddr, settings: &Settings) -> Grant {
    match request.any_token() {
        _ if is_on_socket(peer) => Grant::all(),
        Some(token) if equal_in_constant_time(token, settings.dynamic.rpc_auth.reveal()) => Grant::all(),
        token => token
            .map_or_default(|token| Grant::of(token, settings))
            .with(loopback_grant(request, peer, settings)),
    }
}

/// No page in a local browser gets it, whatever its origin is.
fn loopback_grant(request: &Request, peer: SocketAddr, settings: &Settings) -> Grant {
    if is_local_program(request, peer) && check_origin(request, settings).is_ok() {
        Grant::of_loopback(settings)
    } else {
        Grant::default()
    }
}

/// The reason for a refusal, if only its `Host` header keeps a local program from a grant that `suffices`.
pub(crate) fn loopback_obstacle(
    request: &Request,
    peer: SocketAddr,
    settings: &Settings,
    suffices: impl FnOnce(&Grant) -> bool,
) -> Option<String> {
    if !is_local_program(request, peer) || !suffices(&Grant::of_loopback(settings)) {
        return None;
    }
    let why = check_origin(request, settings).err()?;
    Some(format!("loopback access does not apply to the {why}"))
}

fn is_local_program(request: &Request, peer: SocketAddr) -> bool {
    !may_be_browser(request) && peer.ip().to_canonical().is_loopback()
}

/// Browsers send `Sec-Fetch-Site` only to `localhost` and plain loopback addresses. Programs also use other names of this host,
/// such as `0.0.0.0`, so there the `User-Agent` decides. A foreign page cannot change that without sending an `Origin`.
fn may_be_browser(request: &Request) -> bool {
    let name = name_of(request.host.as_deref().unwrap_or_default());
    let is_plain =
        name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    request.is_from_browser
        || request.origin.is_some()
        || !is_plain && request.user_agent.starts_with("Mozilla/")
}

/// Who is charged for a request.
pub(crate) fn account(request: &Request, peer: SocketAddr, settings: &Settings) -> Account {
    let is = |known: &Secret, token| equal_in_constant_time(token, known.reveal());
    match request.any_token() {
        _ if is_on_socket(peer) => Account::Operator,
        Some(token) if is(&settings.dynamic.rpc_auth, token) => Account::Operator,
        Some(token) if tokens(settings).any(|known| is(known, token)) => Account::of_token(token),
        // They share the allowance of one token, and leave root its reserve.
        _ if !loopback_grant(request, peer, settings).is_empty() => Account::of_token(b""),
        _ => Account::Anonymous,
    }
}

fn knows(request: &Request, token: &Secret) -> bool {
    !token.is_empty()
        && request.token.as_deref().is_some_and(|given| equal_in_constant_time(given, token.reveal()))
}

/// Checks a request. `Err` is the answer.
pub(crate) fn check(
    request: &Request,
    peer: SocketAddr,
    need: Need,
    settings: &Settings,
) -> Result<(), Refusal> {
    if is_on_socket(peer) {
        return Ok(());
    }
    check_origin(request, settings).map_err(|why| refuse(403, &why))?;
    authorize(request, peer, need, settings)
        .map_err(|(status, why)| refuse(status, &with_loopback_hint(why, peer, need == Need::Register)))
}

/// Checks a request of the Consul API. `Err` is the reason.
///
/// Its clients have one token for everything, so those for registering and for keys read too. Containers reach their host under any
/// name, and no web site knows a token, so a request with a token may have any `Host`.
pub(crate) fn check_consul(
    request: &Request,
    peer: SocketAddr,
    need: Need,
    settings: &Settings,
) -> Result<(), String> {
    let may_read = peer == CATALOG_PEER
        || kv_tokens(settings)
            .chain([&settings.dynamic.http_register_token])
            .any(|token| knows(request, token));
    if is_on_socket(peer) || need == Need::Read && may_read {
        return Ok(());
    }
    if !tokens(settings).any(|token| knows(request, token)) {
        if peer == CATALOG_PEER {
            return Err("without a token, catalog_socket only reads the catalog".to_owned());
        }
        check_origin(request, settings)?;
    }
    if need == Need::Read && may_register_freely(request, peer, settings) {
        return Ok(());
    }
    authorize(request, peer, need, settings).map_err(|(status, why)| {
        let why = if status == 401 {
            "a valid token is required: set CONSUL_HTTP_TOKEN, or send the header X-Consul-Token"
        } else {
            why
        };
        with_loopback_hint(why, peer, need == Need::Read || need == Need::Register)
    })
}

/// Checks a request for the user events of the Consul API. `Err` is the reason.
///
/// Payloads are meant for handlers, so this needs the right to read the agent's own API, and not only the catalog.
pub(crate) fn check_events(request: &Request, peer: SocketAddr, settings: &Settings) -> Result<(), String> {
    check_consul(request, peer, Need::Read, settings)?;
    if is_on_socket(peer) || authorize(request, peer, Need::Read, settings).is_ok() {
        return Ok(());
    }
    Err("listing events needs http_read_token, rpc_auth or the Unix socket".to_owned())
}

/// Whether a client of the Consul API may take this host out of service without a token.
pub(crate) fn may_maintain(request: &Request, peer: SocketAddr, settings: &Settings) -> bool {
    settings.dynamic.consul_maintenance_loopback
        && is_local_program(request, peer)
        && check_origin(request, settings).is_ok()
}

/// A web page is no local user, even if it has a weaker token.
fn may_register_freely(request: &Request, peer: SocketAddr, settings: &Settings) -> bool {
    settings.dynamic.http_register_loopback
        && peer.ip().to_canonical().is_loopback()
        && (request.origin.is_none() || check_origin(request, settings).is_ok())
}

fn with_loopback_hint(why: &str, peer: SocketAddr, would_help: bool) -> String {
    let is_hinted = would_help && peer.ip().to_canonical().is_loopback();
    [why, if is_hinted { "; or set http_register_loopback to trust all local users" } else { "" }].concat()
}

/// Refuses what a web site may have made a browser send.
fn check_origin(request: &Request, settings: &Settings) -> Result<(), String> {
    let host = request.host.as_deref().unwrap_or_default();
    if !host.is_empty() && !is_own(name_of(host), settings) {
        return Err(format!(
            "unknown host name '{}': use the agent's IP address, or add the name to http_hosts",
            name_of(host)
        ));
    }
    if let Some(origin) = &request.origin
        && origin.split_once("://").is_none_or(|(_, place)| place != host)
    {
        return Err("cross-origin requests are not allowed".to_owned());
    }
    Ok(())
}

/// `Err` is the status and the reason.
fn authorize(
    request: &Request,
    peer: SocketAddr,
    need: Need,
    settings: &Settings,
) -> Result<(), (u16, &'static str)> {
    let knows = |token| knows(request, token);
    let may_change = knows(&settings.dynamic.rpc_auth);
    let is_free = peer.ip().to_canonical().is_loopback()
        && settings.dynamic.rpc_auth.is_empty()
        && settings.dynamic.http_read_token.is_empty();
    match need {
        Need::Nothing => Ok(()),
        Need::Read if is_free || may_change || knows(&settings.dynamic.http_read_token) => Ok(()),
        Need::Change | Need::Register | Need::Keys if may_change => Ok(()),
        Need::Register
            if knows(&settings.dynamic.http_register_token)
                || may_register_freely(request, peer, settings) =>
        {
            Ok(())
        }
        _ if knows(&settings.dynamic.http_register_token) => {
            Err((403, "this token only registers instances"))
        }
        Need::Register
            if settings.dynamic.rpc_auth.is_empty() && settings.dynamic.http_register_token.is_empty() =>
        {
            Err((403, "registering needs the Unix socket or a token: set http_register_token"))
        }
        Need::Change | Need::Keys if settings.dynamic.rpc_auth.is_empty() => {
            Err((403, "write requests need the Unix socket or a token: set rpc_auth"))
        }
        Need::Read if settings.dynamic.rpc_auth.is_empty() && settings.dynamic.http_read_token.is_empty() => {
            Err((403, "remote access needs a token: set http_read_token or rpc_auth"))
        }
        Need::Change | Need::Register | Need::Keys if knows(&settings.dynamic.http_read_token) => {
            Err((403, "this token is read-only"))
        }
        Need::Read | Need::Change | Need::Register | Need::Keys => {
            Err((401, "a token is required: send the header 'Authorization: Bearer TOKEN'"))
        }
    }
}

/// The name in `NAME:PORT`, `[ADDRESS]:PORT` or `NAME`.
fn name_of(host: &str) -> &str {
    split_port(host).map_or(host, |(name, _)| name)
}

/// Whether a name means this host. No web site can have an address as its name.
fn is_own(name: &str, settings: &Settings) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    let is = |own: &str| name.eq_ignore_ascii_case(own);
    name.parse::<IpAddr>().is_ok()
        || is("localhost")
        || settings.is_own_name(name)
        || settings.http_hosts.iter().any(|own| is(own.trim_end_matches('.')))
        || full_names(settings).any(|own| is(&own))
}

/// Names that this node has in the cluster's DNS and in hosts files. Another agent may be the one that answers DNS.
fn full_names(settings: &Settings) -> impl Iterator<Item = String> {
    let of_files = settings.dynamic.files.iter().filter_map(|file| file.domain());
    let node = settings.node.name.to_string();
    of_files.chain([&*settings.dns_domain]).map(move |domain| {
        format!("{}.{}", node.split('.').next().unwrap_or_default(), domain.trim_matches('.'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_config::File;
    use villein_config::raw::RawFile;
    use villein_config::testing::configured;

    fn config(auth: &str, read: &str) -> Settings {
        let (path, format) = (Some("/etc/hosts".into()), Some("hosts".into()));
        let mut settings = configured(File {
            rpc_auth: Some(auth.into()),
            http_read_token: Some(read.into()),
            http_hosts: vec!["status.example.com".into()],
            files: vec![RawFile { path, format, domain: Some("lan".into()), ..RawFile::default() }],
            ..File::default()
        });
        settings.node.name = "web1".into();
        settings
    }

    fn status(peer: &str, need: Need, tokens: (&str, &str), headers: &str) -> u16 {
        let text = format!("GET / HTTP/1.0\r\n{headers}\r\n");
        let (request, _) = Request::read(text.as_bytes()).expect("it is right").expect("it is whole");
        let peer = peer.parse().expect("an address");
        check(&request, peer, need, &config(tokens.0, tokens.1)).map_or_else(|why| why.status, |()| 200)
    }

    #[test]
    fn authorization_depends_on_peer_token_and_route() {
        use Need::{Change, Nothing, Read};
        let (near, far, socket) = ("127.0.0.1:4000", "10.0.0.9:4000", "0.0.0.0:0");
        let (change, read) = ("Authorization: Bearer c\r\n", "Authorization: Bearer r\r\n");
        for (peer, need, tokens, headers, expected) in [
            (socket, Change, ("c", ""), "Host: anything\r\n", 200),
            (near, Read, ("", ""), "", 200),
            (near, Change, ("", ""), "", 403),
            (far, Read, ("", ""), "", 403),
            (far, Nothing, ("c", ""), "", 200),
            (near, Read, ("c", ""), "", 401),
            (near, Read, ("", "r"), "", 401),
            (far, Read, ("c", "r"), read, 200),
            (far, Change, ("c", "r"), read, 403),
            (far, Change, ("c", "r"), change, 200),
            (far, Read, ("c", ""), change, 200),
            (far, Read, ("c", ""), "Authorization: Bearer \r\n", 401),
        ] {
            assert_eq!(status(peer, need, tokens, headers), expected, "{peer} {need:?} {tokens:?} {headers}");
        }
    }

    #[test]
    fn cross_site_browser_requests_are_refused() {
        for (headers, expected) in [
            ("Host: localhost:7380\r\n", 200),
            ("Host: [::1]:7380\r\n", 200),
            ("Host: web1.cluster.internal:7380\r\n", 200),
            ("Host: web1.cluster.internal.\r\n", 200),
            ("Host: web1.lan\r\n", 200),
            ("Host: web2.cluster.internal\r\n", 403),
            ("Host: web1.example.com\r\n", 403),
            ("Host: WEB1\r\n", 200),
            ("Host: status.example.com\r\n", 200),
            ("Host: evil.example.com:7380\r\n", 403),
            ("Host: localhost:7380\r\nOrigin: http://localhost:7380\r\n", 200),
            ("Host: localhost:7380\r\nOrigin: http://evil.example.com\r\n", 403),
            ("Host: localhost:7380\r\nOrigin: null\r\n", 403),
        ] {
            assert_eq!(status("127.0.0.1:4000", Need::Read, ("", ""), headers), expected, "{headers}");
        }
    }
}
