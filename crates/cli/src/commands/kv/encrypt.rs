//! `kv encrypt`: stores each value of a prefix again, so that the agent encrypts it with its present key.
//!
//! Invariants: a value is replaced only if it has not changed since it was read. One that the agent does not accept is never
//! encrypted, because that would make a forged value valid.

use std::io::Write;

use villein_client::{Failure, Outcome, connect_for_keys, warn};
use villein_model::text::escape;
use villein_rpc::kv::{KvOp, KvReply, KvRequest, code, mode};
use villein_rpc::{Client, RpcError, Text};

use super::{call, check, checked, refused, send, transaction};
use crate::args::KvArgs;
use crate::commands::for_stderr;

/// Attempts for a key that others change at the same time.
const ATTEMPTS: usize = 20;

enum Conversion {
    Encrypted,
    /// It has the present key already, or was deleted.
    Unchanged,
    Failed(String),
}

pub(super) fn run(prefix: &Text, args: &KvArgs, out: &mut impl Write) -> Outcome {
    let client = &mut connect_for_keys(&args.rpc)?;
    let probe = KvOp { verb: "set".into(), key: prefix.clone(), ..KvOp::default() };
    let plan = check(client, transaction(vec![probe], mode::ENCRYPT))?;
    let id = plan.entries.first().map_or_default(|entry| escape::line(&entry.value));

    let keys =
        call(client, KvRequest { action: "list".into(), key: prefix.clone(), ..KvRequest::default() })?
            .entries;
    let (mut encrypted, mut unchanged, mut failed) = (0, 0, 0);
    for entry in &keys {
        match convert(client, &entry.key)
            .inspect_err(|_| warn("Not all values are encrypted; it is safe to try again."))?
        {
            Conversion::Encrypted => encrypted += 1,
            Conversion::Unchanged => unchanged += 1,
            Conversion::Failed(why) => {
                warn(&for_stderr(&format!("Skipped: {why}")));
                failed += 1;
            }
        }
    }

    writeln!(
        out,
        "Encrypted {encrypted} of {} values with the key '{id}'; {unchanged} needed no change",
        keys.len()
    )?;
    if failed == 0 {
        return Ok(());
    }
    Err(refused(&format!(
        "{failed} skipped: 'villein doctor' has the remedies; to convert plain values, set accept_plain in encrypted_prefixes"
    )))
}

fn convert(client: &mut Client, key: &Text) -> Result<Conversion, Failure> {
    for _ in 0..ATTEMPTS {
        let read = send(client, KvRequest { action: "get".into(), key: key.clone(), ..KvRequest::default() });
        if let Some(why) = encryption_error(&read) {
            return Ok(Conversion::Failed(why));
        }
        let Some(entry) = checked(read)?.entries.pop() else { return Ok(Conversion::Unchanged) };

        let index = entry.index;
        let op = KvOp { verb: "cas".into(), key: key.clone(), value: entry.value, flags: entry.flags, index };
        let written = send(client, transaction(vec![op], mode::ENCRYPT));
        if let Some(why) = encryption_error(&written) {
            return Ok(Conversion::Failed(why));
        }
        if !written.as_ref().is_ok_and(|reply| reply.code == code::CONFLICT) {
            // The same key gives the same ciphertext, for which the store keeps the index.
            let is_same = checked(written)?.entries.iter().all(|entry| entry.index == index);
            return Ok(if is_same { Conversion::Unchanged } else { Conversion::Encrypted });
        }
    }
    Ok(Conversion::Failed(format!("'{}' has changed during each of {ATTEMPTS} attempts", escape::line(key))))
}

fn encryption_error(reply: &Result<KvReply, RpcError>) -> Option<String> {
    reply.as_ref().ok().filter(|reply| reply.code == code::ENCRYPTED).map(|reply| reply.why.to_string())
}
