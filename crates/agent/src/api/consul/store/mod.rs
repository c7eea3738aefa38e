//! `/v1/kv`, `/v1/txn` and `/v1/session`: what a request asks of the store, and whether its client may.
//!
//! Invariant: a response has only keys that the client's grant covers.

mod bodies;
mod narrow;
pub(super) mod responses;
mod slashes;

use self::narrow::Listing;
use self::slashes::Spellings;
use super::routes::{Next, check_method, denied, permit};
use super::{params, refuse};
use crate::api::access::{Grant, Need, token_name};
use crate::api::http::access;
use crate::api::http::request::{Method, Request};
use crate::api::http::response::Response;
use crate::cx::Cx;
use crate::cx::request::KvAsk;
use crate::view::View;
use std::net::SocketAddr;
use villein_core::store::kv::{self, Block, Change, Error, Op, Query, Read, Scope, Verb};
use villein_core::text::Text;
use villein_model::account::Account;
use villein_model::encryption::Mode;
use villein_model::io::conn::{CATALOG_PEER, is_on_socket};
use villein_model::kv::{describe, session_id};

const PARAMETERS: [&str; 9] =
    ["recurse", "keys", "separator", "seperator", "raw", "flags", "cas", "acquire", "release"];

const NO_GRANT: &str = "keys and sessions need an entry of kv_tokens, or rpc_auth, as the Consul token; \
                        an entry with \"loopback\": true admits local programs without one, but no browser";
const UNCOVERED_ON_LOOPBACK: &str = "no entry of kv_tokens with \"loopback\": true allows that: see their prefix and access, \
     and name an encrypted prefix in an entry of its own";

/// A request that waits for the store.
#[derive(Debug)]
pub(super) struct Call {
    form: Form,
    pub(super) grant: Grant,
    reshape: Option<Reshape>,
    is_pretty: bool,
    pub(super) has_body: bool,
    pub(super) blocks: bool,
}

impl Call {
    /// Whether it creates a session that Consul would keep after its host has failed, unlike this store.
    pub(super) fn expects_session_to_outlive_host(&self) -> bool {
        self.form == Form::SessionId { expects_to_outlive_host: true }
    }
}

/// What becomes of the result if the store is asked something else than the client has.
#[derive(Debug)]
enum Reshape {
    List(Listing),
    Choose(Spellings),
}

/// The form of its response.
#[derive(Debug, PartialEq, Eq)]
enum Form {
    Entries,
    Names,
    /// The names of the whole store, which may be none.
    AllNames,
    Raw,
    /// `true` or `false`.
    Verdict,
    /// With its operations, which a failure is about. They lack their values.
    Transaction(Vec<Op>),
    SessionId {
        expects_to_outlive_host: bool,
    },
    Renewal,
    /// Those of this host, or of all.
    Sessions(Option<Text>),
}

pub(super) fn next(
    request: &mut Request,
    body: &[u8],
    peer: SocketAddr,
    view: View<'_>,
    cx: &mut Cx<'_>,
) -> Result<Next, Response> {
    let grant = access::grant(request, peer, cx.settings);
    let is_get = request.path[1] == "kv" && matches!(request.method, Method::Get | Method::Head);
    let is_absent = view.features.store.report().is_absent();
    let is_optional = is_get && cx.settings.dynamic.kv_optional;
    match is_absent {
        _ if is_optional => {}
        true if cx.stale.is_some() => return Err(responses::failure(Error::NotJoined)),
        true => {
            let hint = if is_get { ", or set kv_optional to answer that there is no such key" } else { "" };
            return Err(refuse(501, &(describe(Error::NoStore) + hint)));
        }
        false if grant.is_empty() => {
            let obstacle = access::loopback_obstacle(request, peer, cx.settings, |local| !local.is_empty());
            return Err(denied(obstacle.as_deref().unwrap_or(NO_GRANT)));
        }
        false => {}
    }
    if grant.is_empty() {
        permit(Need::Read, request, peer, cx)?;
    }
    params::check(request, &PARAMETERS, cx)?;
    let path: Vec<&[u8]> = request.path[1..].iter().map(Text::as_bytes).collect();
    let (mut asked, form) = match &path[..] {
        [b"kv", key @ ..] => of_key(key.join(&b'/').into(), request, body)?,
        [b"txn"] => {
            check_method(false, request.method)?;
            let ops = bodies::transaction(body).map_err(|why| refuse(400, &why))?;
            let form = Form::Transaction(ops.iter().map(|op| Op::new(op.verb, op.key.clone())).collect());
            (kv::Request::transaction(ops, is_stale(request)?), form)
        }
        path => of_session(path, request, body, cx)?,
    };
    let mut reshape = match &mut asked {
        kv::Request::Read(read, _) if is_get && !is_absent => {
            slashes::widen(&mut read.query, &grant).map(Reshape::Choose)
        }
        _ => None,
    };
    // As in Consul, a tree is filtered. Traefik reads `traefik` for the prefix `traefik/`.
    let is_filtered = matches!(&asked, kv::Request::Read(read, _)
        if is_get && matches!(read.query.scope(), Scope::Tree(tree) if grant.overlaps(&tree)));
    let is_hidden = !(is_absent || is_filtered || grant.allows(&asked));
    if is_hidden && !is_optional {
        return Err(uncovered(&asked, request, peer, cx));
    }
    let (is_pretty, blocks) =
        (request.parameter("pretty").is_some(), matches!(asked, kv::Request::Read(_, Some(_))));
    if let kv::Request::Read(read, _) = &mut asked
        && is_filtered
        && !is_absent
    {
        reshape = reshape.or_else(|| narrow::to_grant(&mut read.query, &grant).map(Reshape::List));
    }
    let account = access::account(request, peer, cx.settings);
    let mut ask = KvAsk::of_client(asked, Mode::Usual, account, |cx| author(account, peer, cx), cx)
        .map_err(|refusal| responses::unwritable(&refusal))?;
    ask.is_hidden = is_hidden;
    Ok(Next::Store(ask, Call { form, grant, reshape, is_pretty, has_body: request.wants_body(), blocks }))
}

/// The refusal for a client whose grant does not cover what it has `asked` for.
fn uncovered(asked: &kv::Request, request: &Request, peer: SocketAddr, cx: &Cx<'_>) -> Response {
    match access::loopback_obstacle(request, peer, cx.settings, |local| local.allows(asked)) {
        Some(why) => denied(&why),
        None if request.token.is_some() => denied(Grant::UNCOVERED),
        None => denied(UNCOVERED_ON_LOOPBACK),
    }
}

fn author(account: Account, peer: SocketAddr, cx: &Cx<'_>) -> String {
    let token = if account.is_token() { &token_name(account, cx.settings) } else { "rpc_auth" };
    match peer {
        _ if is_on_socket(peer) => "a client on the HTTP socket".to_owned(),
        CATALOG_PEER => format!("{token} on catalog_socket"),
        _ => format!("{token} at {}", peer.ip().to_canonical()),
    }
}

fn of_key(key: Text, request: &Request, body: &[u8]) -> Result<(kv::Request, Form), Response> {
    let has = |name| request.parameter(name).is_some();
    let session = |name| request.parameter(name).map(|id| session_id(id));
    let verb = match (request.method, number(request, "cas")?, session("acquire"), session("release")) {
        (Method::Get | Method::Head, ..) => {
            // Consul takes the misspelt name too.
            let separator = request
                .parameter("separator")
                .or(request.parameter("seperator"))
                .cloned()
                .unwrap_or_default();
            let (query, form) = match () {
                () if has("keys") && key.is_empty() => {
                    (Query::Names { prefix: key, separator }, Form::AllNames)
                }
                () if has("keys") => (Query::Names { prefix: key, separator }, Form::Names),
                () if has("recurse") => (Query::Get(Scope::Tree(key)), Form::Entries),
                () => (Query::Get(Scope::Key(key)), if has("raw") { Form::Raw } else { Form::Entries }),
            };
            return Ok((read(query, request)?, form));
        }
        (Method::Put, index, None, None) => index.map_or(Verb::Set, Verb::Cas),
        (Method::Put, None, Some(id), None) => Verb::Lock(id),
        (Method::Put, None, None, Some(id)) => Verb::Unlock(id),
        (Method::Delete, index, ..) if !has("recurse") => index.map_or(Verb::Delete, Verb::DeleteCas),
        (Method::Delete, None, ..) => Verb::DeleteTree,
        (Method::Put | Method::Delete, ..) => {
            return Err(refuse(400, "Conflicting flags: use only one of cas, acquire, release and recurse"));
        }
        _ => {
            let headers = "Allow: GET, HEAD, PUT, DELETE\r\n".into();
            return Err(Response { headers, ..refuse(405, "this endpoint requires GET, PUT or DELETE") });
        }
    };
    let op = Op { verb, key, value: body.into(), flags: number(request, "flags")?.unwrap_or(0) };
    Ok((kv::Request::transaction(vec![op], false), Form::Verdict))
}

fn of_session(
    path: &[&[u8]],
    request: &Request,
    body: &[u8],
    cx: &Cx<'_>,
) -> Result<(kv::Request, Form), Response> {
    let (write, all) = (kv::Request::Write, || read(Query::Get(Scope::Sessions), request));
    let (asked, form) = match *path {
        [b"session", b"create"] => {
            let (session, expects_to_outlive_host) =
                bodies::session(body, cx).map_err(|why| refuse(400, &why))?;
            (write(Change::CreateSession(session.into())), Form::SessionId { expects_to_outlive_host })
        }
        [b"session", b"destroy", id] => (write(Change::DestroySession(session_id(id))), Form::Verdict),
        [b"session", b"renew", id] => (kv::Request::Renew(session_id(id)), Form::Renewal),
        [b"session", b"info", id] => (read(Query::Session(session_id(id)), request)?, Form::Sessions(None)),
        [b"session", b"node", name] => (all()?, Form::Sessions(Some(name.into()))),
        [b"session", b"list"] => (all()?, Form::Sessions(None)),
        _ => return Err(refuse(404, "no such endpoint in Villein's Consul API")),
    };
    check_method(matches!(form, Form::Sessions(_)), request.method).map(|()| (asked, form))
}

fn read(query: Query, request: &Request) -> Result<kv::Request, Response> {
    let (index, wait) = params::blocking(request)?;
    let block = index.filter(|index| *index > 0).map(|index| Block { index, wait });
    Ok(kv::Request::Read(Read { query, is_stale: is_stale(request)? }, block))
}

fn is_stale(request: &Request) -> Result<bool, Response> {
    match (request.parameter("stale"), request.parameter("consistent")) {
        (Some(_), Some(_)) => Err(refuse(400, "use only one of stale and consistent")),
        (stale, _) => Ok(stale.is_some()),
    }
}

fn number(request: &Request, name: &str) -> Result<Option<u64>, Response> {
    let parse = |text: &Text| {
        text.to_string().parse().map_err(|_| refuse(400, &format!("{name} must be an unsigned number")))
    };
    request.parameter(name).map(parse).transpose()
}
