//! What a request was allowed on, kept while it is being served so that a reload can check it again.

use super::access;
use super::request::Request;
use crate::api::access::{Grant, Need};
use std::net::SocketAddr;
use villein_config::Settings;

#[derive(Debug)]
pub(crate) struct Permit {
    /// The request, without the parts that no check reads.
    credentials: Request,
    right: Right,
}

/// The right that a request relies on.
#[derive(Debug)]
pub(crate) enum Right {
    /// A permission in Villein's own API.
    Native(Need),
    /// To read the catalog of the Consul API.
    Catalog,
    /// To list user events there.
    Events,
    Keys(Grant),
}

impl Permit {
    pub(crate) fn new(request: &Request, right: Right) -> Box<Permit> {
        let credentials = Request {
            path: Vec::new(),
            query: Vec::new(),
            host: request.host.clone(),
            origin: request.origin.clone(),
            // The Consul API has moved its token here.
            token: request.token.clone(),
            consul_token: None,
            user_agent: request.user_agent.clone(),
            accept: String::new(),
            last_event: None,
            ..*request
        };
        Box::new(Permit { credentials, right })
    }

    /// Whether these settings give the client that right.
    pub(super) fn is_valid(&self, peer: SocketAddr, settings: &Settings) -> bool {
        let request = &self.credentials;
        match &self.right {
            Right::Native(need) => access::check(request, peer, *need, settings).is_ok(),
            Right::Catalog => access::check_consul(request, peer, Need::Read, settings).is_ok(),
            Right::Events => access::check_events(request, peer, settings).is_ok(),
            Right::Keys(used) => access::grant(request, peer, settings).includes(used),
        }
    }
}
