//! The key/value store of a cluster that has had `villein init`.

use crate::cluster::{self, Cluster};
use crate::error::Error;
use crate::shared::{Handle, stream};
use std::fmt;
use villein_rpc::Request;
use villein_rpc::kv::{KvEntry, KvOp, KvReply, KvRequest, code};

/// Access to the cluster's keys. Reads and writes are linearizable, and fail with [`Error::NotReady`] after 6 s without a quorum.
///
/// A key has up to 4 KiB. The first one above 512 bytes needs all voters to be up. A value has up to 512 KiB.
///
/// ```no_run
/// # async fn example(cluster: villein::Cluster) -> Result<(), villein::Error> {
/// let kv = cluster.kv();
/// kv.compare_and_swap("app/limit", None, "100").await?;
///
/// let mut limit = kv.watch("app/limit");
/// while let Some(entry) = limit.next().await.transpose()? {
///     println!("{:?}", entry.map(|entry| entry.value));
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "it does nothing by itself"]
pub struct Kv {
    cluster: Cluster,
    request: KvRequest,
}

/// A key with its value. `Debug` does not show the value.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// Its whole name.
    pub key: String,
    /// Its value.
    pub value: Vec<u8>,
    /// Rises with each change.
    pub index: u64,
}

impl Kv {
    pub(crate) fn new(cluster: &Cluster) -> Kv {
        Kv { cluster: cluster.clone(), request: KvRequest::default() }
    }

    /// Uses an entry of `kv_tokens` of the host's agent, for a user that is neither root nor in the group `villein`.
    pub fn token(mut self, token: &str) -> Kv {
        self.request.token = token.into();
        self
    }

    /// Lets reads and watches go on without a quorum. Their results may then be outdated.
    pub fn stale(mut self) -> Kv {
        self.request.is_stale = true;
        self
    }

    /// The entry of a key, if it exists.
    pub async fn get(&self, key: &str) -> Result<Option<Entry>, Error> {
        Ok(entries(self.send(self.read("get", key)).await?).pop())
    }

    /// All entries whose keys begin with the prefix, in order and from one moment.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Entry>, Error> {
        self.send(self.read("get-tree", prefix)).await.map(entries)
    }

    /// Stores a value. Like every write, it can fail with [`Error::OutcomeUnknown`].
    pub async fn put(&self, key: &str, value: impl Into<Vec<u8>>) -> Result<(), Error> {
        self.write("set", key, 0, value.into()).await.map(drop)
    }

    /// Stores a value if the key still has this [index](Entry::index), or with `None` if it does not exist. Returns whether it has.
    pub async fn compare_and_swap(
        &self,
        key: &str,
        index: Option<u64>,
        value: impl Into<Vec<u8>>,
    ) -> Result<bool, Error> {
        self.write("cas", key, index.unwrap_or(0), value.into()).await
    }

    /// Deletes a key, if it exists.
    pub async fn delete(&self, key: &str) -> Result<(), Error> {
        self.write("delete", key, 0, Vec::new()).await.map(drop)
    }

    /// The entry of a key now, and after each change.
    pub fn watch(&self, key: &str) -> KeyWatch {
        KeyWatch(self.follow(self.read("get", key)))
    }

    /// The same for all entries whose keys begin with the prefix.
    pub fn watch_prefix(&self, prefix: &str) -> PrefixWatch {
        PrefixWatch(self.follow(self.read("get-tree", prefix)))
    }

    fn follow(&self, request: KvRequest) -> Handle {
        Handle::new(&self.cluster, |client, id| client.keys.watch(id, request, &mut client.io))
    }

    fn read(&self, action: &str, key: &str) -> KvRequest {
        KvRequest { action: action.into(), key: key.into(), ..self.request.clone() }
    }

    async fn write(&self, verb: &str, key: &str, index: u64, value: Vec<u8>) -> Result<bool, Error> {
        let ops = vec![KvOp { verb: verb.into(), key: key.into(), value, flags: 0, index }];
        Ok(self.send(KvRequest { ops, ..self.read("txn", "") }).await?.code.is_empty())
    }

    async fn send(&self, request: KvRequest) -> Result<KvReply, Error> {
        decode(&self.cluster.request(Request::Kv(request)).await?)
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entry").field("key", &self.key).field("index", &self.index).finish_non_exhaustive()
    }
}

/// The stream of [`Kv::watch`]. A slow reader gets the latest entry. An outage yields one error, and the entry again after it.
#[derive(Debug)]
#[must_use = "streams do nothing unless they are read"]
pub struct KeyWatch(Handle);

stream!(KeyWatch, Result<Option<Entry>, Error>, |client, id, _| Some(
    client.keys.next(id)?.map(|mut all| all.pop())
));

/// The stream of [`Kv::watch_prefix`]. It works as a [`KeyWatch`] does.
#[derive(Debug)]
#[must_use = "streams do nothing unless they are read"]
pub struct PrefixWatch(Handle);

stream!(PrefixWatch, Result<Vec<Entry>, Error>, |client, id, _| client.keys.next(id));

/// A conflict is no error.
pub(crate) fn decode(body: &[u8]) -> Result<KvReply, Error> {
    let reply: KvReply = cluster::decode(body)?;
    Err(match &*reply.code.to_string() {
        "" | code::CONFLICT => return Ok(reply),
        code::NO_STORE => Error::NoStore,
        code::UNAVAILABLE => Error::NotReady(reply.why.to_string()),
        code::UNKNOWN => Error::OutcomeUnknown,
        _ => Error::Rejected(reply.why.to_string()),
    })
}

pub(crate) fn entries(reply: KvReply) -> Vec<Entry> {
    reply
        .entries
        .into_iter()
        .map(|KvEntry { key, value, index, .. }| Entry { key: key.to_string(), value, index })
        .collect()
}
