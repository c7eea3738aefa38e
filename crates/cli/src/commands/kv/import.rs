//! `kv import`: stores the keys of an export.
//!
//! Invariants: an import checks the whole file before it writes, and can be repeated. Without `-overwrite`, it changes no key
//! that exists, not even one that is created while it runs.

use std::collections::BTreeMap;
use std::io::Write;

use villein_client::{Failure, Outcome, connect_for_keys, warn};
use villein_core::store::kv::limits;
use villein_model::encryption::OVERHEAD;
use villein_model::problem::listed;
use villein_model::text::escape;
use villein_rpc::kv::{KvEntry, KvOp, KvRequest, mode};
use villein_rpc::{Client, Text};

use super::{backup, call, check, no_match, transaction};
use crate::args::KvArgs;
use crate::commands::for_stderr;

pub(super) fn run(source: &[u8], args: &KvArgs, out: &mut impl Write) -> Outcome {
    // Of two records with one key, the last counts.
    let by_key: BTreeMap<Text, KvOp> =
        backup::read(source)?.into_iter().map(|op| (op.key.clone(), op)).collect();
    let mut ops: Vec<KvOp> = by_key.into_values().collect();
    let mut client = connect_for_keys(&args.rpc)?;

    let in_file = ops.len();
    if !args.overwrite {
        ops = only_missing(ops, args, &mut client)?;
    }
    let (imported, kept) = (ops.len(), in_file - ops.len());
    store(ops, args, &mut client)?;

    let noun = if imported == 1 { "key" } else { "keys" };
    let rest = if kept == 0 { String::new() } else { format!("; kept {kept} that the store already has") };
    Ok(writeln!(out, "Imported {imported} {noun}{rest}")?)
}

/// Leaves the keys that exist out. Without `-missing`, it fails if one of them has another value than in the file.
fn only_missing(ops: Vec<KvOp>, args: &KvArgs, client: &mut Client) -> Result<Vec<KvOp>, Failure> {
    let stored = read_stored(&ops, client).inspect_err(|_| warn("Nothing was imported."))?;

    let (mut missing, mut differing) = (Vec::new(), Vec::new());
    for op in ops {
        match stored.get(&op.key) {
            None => missing.push(KvOp { verb: "cas".into(), index: 0, ..op }),
            Some(entry) if args.missing || is_same(&op, entry, client) => {}
            Some(_) => differing.push(op.key),
        }
    }
    if differing.is_empty() {
        return Ok(missing);
    }

    Err(no_match(&format!(
        "Nothing was imported, because the store has other values for: {}\n\
         Pass -overwrite to replace them, or -missing to import only the keys that do not exist.",
        escape::line(listed(&differing).as_bytes())
    )))
}

/// The entries that the store has for these keys, as an export would show them. A token need cover no more than those keys.
fn read_stored(ops: &[KvOp], client: &mut Client) -> Result<BTreeMap<Text, KvEntry>, Failure> {
    let mut stored = BTreeMap::new();
    for batch in ops.chunks(limits::OPERATIONS) {
        let read = |op: &KvOp| KvOp { verb: "get-or-empty".into(), key: op.key.clone(), ..KvOp::default() };
        let entries = call(client, transaction(batch.iter().map(read).collect(), mode::EXPORT))?.entries;
        stored.extend(
            entries.into_iter().filter(|entry| entry.index > 0).map(|entry| (entry.key.clone(), entry)),
        );
    }
    Ok(stored)
}

fn is_same(op: &KvOp, entry: &KvEntry, client: &mut Client) -> bool {
    if op.flags != entry.flags {
        return false;
    }
    if op.value == entry.value {
        return true;
    }

    // An earlier import of this file has encrypted its plain values, which makes them longer.
    let request = KvRequest { action: "get".into(), key: op.key.clone(), ..KvRequest::default() };
    entry.value.len() > op.value.len()
        && call(client, request).is_ok_and(|reply| reply.entries.iter().any(|plain| plain.value == op.value))
}

fn store(ops: Vec<KvOp>, args: &KvArgs, client: &mut Client) -> Outcome {
    let total = ops.len();
    let mode = if args.force { mode::FORCE } else { mode::IMPORT };
    let batches: Vec<KvRequest> = batches(ops).map(|ops| transaction(ops, mode)).collect();

    let mut plain = Vec::new();
    for batch in &batches {
        let reply = check(client, batch.clone()).inspect_err(|_| warn("Nothing was imported."))?;
        plain.extend(reply.entries.into_iter().map(|entry| entry.key));
    }
    if !plain.is_empty() {
        // Another member may have planted one of them before the export.
        warn(&for_stderr(&format!(
            "These plain values are encrypted now, so their readers will trust them: {}",
            listed(&plain)
        )));
    }

    let mut done = 0;
    for batch in batches {
        let count = batch.ops.len();
        call(client, batch)
            .inspect_err(|_| warn(&format!("Imported {done} of {total} keys; it is safe to try again.")))?;
        done += count;
    }
    Ok(())
}

/// Each fits a transaction, also if the agent encrypts its values.
fn batches(ops: Vec<KvOp>) -> impl Iterator<Item = Vec<KvOp>> {
    let mut ops = ops.into_iter().peekable();
    std::iter::from_fn(move || {
        ops.peek()?;
        let mut bytes = 0;
        let mut fits = |op: &KvOp| {
            bytes += op.key.len() + op.value.len() + OVERHEAD;
            bytes <= limits::TRANSACTION
        };
        Some(std::iter::from_fn(|| ops.next_if(&mut fits)).take(limits::OPERATIONS).collect())
    })
}
