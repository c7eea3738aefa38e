//! Queries: asking members, and answering them.

use crate::client::{Asked, Client};
use crate::cluster::Cluster;
use crate::error::{Error, Missed};
use crate::shared::{Handle, stream};
use std::time::Duration;
use villein_rpc::request;

/// A query that has not been sent. See [`Cluster::query`].
#[derive(Clone, Debug)]
#[must_use = "a query does nothing unless it is sent"]
pub struct Query {
    cluster: Cluster,
    request: request::Query,
}

impl Query {
    pub(crate) fn new(cluster: &Cluster, name: &str) -> Query {
        Query {
            cluster: cluster.clone(),
            request: request::Query { name: name.into(), in_order: true, ..request::Query::default() },
        }
    }

    /// Sets what the members get. The whole query may take 1 KiB.
    pub fn payload(mut self, payload: impl Into<Vec<u8>>) -> Query {
        self.request.payload = Some(payload.into());
        self
    }

    /// Asks only this member, and those of further calls.
    pub fn to(mut self, member: &str) -> Query {
        self.request.filter_nodes.push(member.into());
        self
    }

    /// Asks only the members whose tag has exactly this value.
    pub fn with_tag(mut self, name: &str, value: &str) -> Query {
        let literal = value
            .chars()
            .flat_map(|char| r"\.+*?()|[]{}^$".contains(char).then_some('\\').into_iter().chain([char]));
        self.request.filter_tags.insert(name.into(), format!("^{}$", literal.collect::<String>()).into());
        self
    }

    /// Sets how long responses are awaited. The default is a few seconds, and grows with the cluster.
    pub fn timeout(mut self, timeout: Duration) -> Query {
        self.request.timeout = i64::try_from(timeout.as_nanos()).unwrap_or(i64::MAX);
        self
    }

    /// Sends the query.
    pub async fn send(self) -> Result<Responses, Error> {
        let handle = Handle::new(&self.cluster, |client, id| client.ask(id, self.request));
        handle.wait(Client::take_reply).await?;
        Ok(Responses(handle))
    }
}

/// A member's response to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Response {
    /// Name of the member.
    pub from: String,
    /// What it has answered.
    pub payload: Vec<u8>,
    /// Whether a handler has printed more than fits in a response.
    pub is_truncated: bool,
}

/// The responses to a query, as they arrive. The stream ends at the timeout at the latest, or after an error.
#[derive(Debug)]
#[must_use = "streams do nothing unless they are read"]
pub struct Responses(Handle);

stream!(Responses, Result<Response, Error>, |client, id, _| client.responses.next(id), |client, id| client.responses.is_over(id));

/// A query that asks this member. Dropping it sends no response.
#[derive(Debug)]
pub struct IncomingQuery {
    cluster: Cluster,
    asked: Asked,
}

impl IncomingQuery {
    /// What its sender has passed along.
    pub fn payload(&self) -> &[u8] {
        &self.asked.payload
    }

    /// Sends this member's response. It is rejected after the query's timeout, or if the member has responded already.
    ///
    /// It may take 64 KiB, or 1 KiB if a Serf agent has asked.
    pub async fn respond(self, payload: impl Into<Vec<u8>>) -> Result<(), Error> {
        let handle = Handle::new(&self.cluster, |client, id| client.respond(id, &self.asked, payload.into()));
        handle.wait(Client::take_reply).await.map(drop)
    }
}

/// The stream of [`Cluster::queries`].
#[derive(Debug)]
#[must_use = "streams do nothing unless they are read"]
pub struct Queries(pub(crate) Handle);

stream!(Queries, Result<IncomingQuery, Missed>, |client, id, cluster| {
    Some(client.queries.next(id)?.map(|asked| IncomingQuery { cluster: cluster.clone(), asked }))
});
