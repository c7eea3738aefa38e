//! `kv`: reads and writes the store. Errors go to stderr, because scripts take the output for a value.

mod backup;
mod encrypt;
mod import;
mod safety;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, IsTerminal, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use villein_client::{Failure, Outcome, connect_for_keys, connect_quietly, failed, warn};
use villein_core::store::kv::limits;
use villein_host::fs::path::open_input;
use villein_model::kv::cleaned;
use villein_model::text::escape;
use villein_rpc::kv::{self, KvEntry, KvOp, KvReply, KvRequest, code, mode};
use villein_rpc::system::os_words;
use villein_rpc::{Client, RpcError, Text};

use super::{Format, for_stderr, output_format};
use crate::args::KvArgs;

/// Exit status if there is no such key, or `-cas` does not match.
const NO_MATCH: u8 = 2;

/// Longest wait of `watch` for one change, and its pause after a failure.
const WAIT: Duration = Duration::from_mins(5);
const RETRY: Duration = Duration::from_secs(1);

pub(crate) fn run(args: &KvArgs, out: &mut impl Write) -> Outcome {
    perform(args, out)
        .map_err(|failure| if let Failure::Message(text) = failure { Failure::Remark(text) } else { failure })
}

fn perform(args: &KvArgs, out: &mut impl Write) -> Outcome {
    let is_json = matches!(output_format(&args.format)?, Format::Json);
    let words: Vec<&[u8]> = args.words.iter().map(Text::as_bytes).collect();
    check_flags(args, &words)?;
    let key = spelling(args, &words)?;
    let read = |action: &str| KvRequest {
        action: action.into(),
        key: key.clone(),
        is_stale: args.stale,
        ..KvRequest::default()
    };
    let (get, shown) = (read(if args.recurse { "get-tree" } else { "get" }), escape::line(&key));
    if let Some(path) = &args.log {
        return match words[..] {
            [b"export"] | [b"export", _] => backup::export_log(path, &key, out),
            _ => Err(refused("-log is only for export, as in: villein kv export -log=FILE")),
        };
    }

    match words[..] {
        [b"put" | b"set", ..] if args.recurse => Err(refused("put stores one key: remove -recurse")),
        [b"put" | b"set", _, source] => {
            put(args, &key, source)?;
            Ok(writeln!(out, "Stored {shown}")?)
        }
        [b"delete" | b"del" | b"rm", given] if args.recurse && (given.is_empty() || args.cas.is_some()) => {
            Err(refused("delete -recurse takes a prefix, and no -cas; to delete all keys, write -all /"))
        }
        [b"delete" | b"del" | b"rm", _] => {
            if args.recurse && !args.all {
                safety::check_prefix(&key, args)?;
            }
            let (verb, what) = if args.recurse { ("delete-tree", "*") } else { ("delete", "") };
            write(args, [verb, "delete-cas"], KvOp { key: key.clone(), ..KvOp::default() })?;
            Ok(writeln!(out, "Deleted {shown}{what}")?)
        }
        [b"put" | b"set", ..] => Err(refused(
            "put takes a key and one value: villein kv put KEY VALUE; for standard input, write -",
        )),
        _ if args.cas.is_some() || args.flags.is_some() => {
            Err(refused("-cas and -flags are only for put KEY VALUE and delete KEY"))
        }
        [b"get", _] if !args.recurse => match &ask(args, get)?.entries[..] {
            [] => Err(no_match(&format!("No such key: {shown}"))),
            [entry, ..] if is_json => Ok(writeln!(out, "{}", as_json(format!("{:#}", to_json(entry))))?),
            [entry, ..] => Ok(out.write_all(&as_output(&entry.value, false))?),
        },
        [b"get"] | [b"get", _] if args.recurse => {
            print_all(&ask(args, get)?, is_json.then_some(to_json), line, out)
        }
        [b"list" | b"ls"] | [b"list" | b"ls", _] => print_names(&ask(args, read("list"))?, is_json, out),
        [b"watch", _] => watch(args, get, is_json, out),
        [b"export"] | [b"export", _] => backup::export(
            &ask(args, KvRequest { mode: mode::EXPORT.into(), ..read("get-tree") })?.entries,
            out,
        ),
        [b"encrypt", _] => encrypt::run(&key, args, out),
        [b"import", source] => import::run(source, args, out),
        [b"get" | b"watch" | b"delete" | b"del" | b"rm" | b"list" | b"ls" | b"export" | b"encrypt", ..] => {
            Err(refused("this action takes one key or prefix, as in: villein kv get app/limit"))
        }
        [b"import", ..] => Err(refused("import takes one file, or - for standard input")),
        _ => Err(Failure::Misuse(Some(
            "The action must be get, put, delete, list, watch, export, import or encrypt.",
        ))),
    }
}

/// Refuses the flags that would widen or narrow another action than the one they are for.
fn check_flags(args: &KvArgs, words: &[&[u8]]) -> Outcome {
    let action = words.first().copied().unwrap_or_default();
    if args.all && !(args.recurse && matches!(action, b"delete" | b"del" | b"rm")) {
        return Err(refused("-all is only for delete -recurse"));
    }
    if (args.overwrite || args.missing) && action != b"import" {
        return Err(refused("-overwrite and -missing are only for import"));
    }
    if args.overwrite && args.missing {
        return Err(refused("-overwrite and -missing exclude each other: pass one of them"));
    }
    Ok(())
}

fn put(args: &KvArgs, key: &Text, source: &[u8]) -> Outcome {
    let is_read = source == b"-" || source.starts_with(b"@");
    // The agent refuses the byte too many.
    let value = if is_read { read_source(source, limits::VALUE + 1)? } else { source.to_vec() };
    if is_read && value.is_empty() {
        safety::check_empty_input(key, args)?;
    }
    write(args, ["set", "cas"], KvOp { key: key.clone(), value, ..KvOp::default() })
}

/// The name that a command means. As in `consul kv`, a leading slash is no part of it, unless an import has stored it so. A read
/// also tries it without doubled slashes.
fn spelling(args: &KvArgs, words: &[&[u8]]) -> Result<Text, Failure> {
    let [action, given, ..] = *words else { return Ok(Text::default()) };
    let (usual, clean) =
        (given.strip_prefix(b"/").unwrap_or(given), cleaned(&String::from_utf8_lossy(given)));
    let is_tree = args.recurse || matches!(action, b"list" | b"ls" | b"export");
    let mut names = match action {
        _ if args.log.is_some() || is_tree && usual.is_empty() => vec![],
        b"get" | b"watch" | b"list" | b"ls" | b"export" => vec![given, usual, clean.as_bytes()],
        b"put" | b"set" | b"delete" | b"del" | b"rm" => vec![given, usual],
        _ => vec![],
    };
    names.dedup();
    for name in names.iter().filter(|_| names.len() > 1) {
        let (action, key) = (if is_tree { "list" } else { "get" }.into(), Text::from(*name));
        let request = KvRequest { action, key: key.clone(), is_stale: args.stale, ..KvRequest::default() };
        match send(&mut connect_for_keys(&args.rpc)?, request) {
            Ok(reply) if !reply.entries.is_empty() => return Ok(key),
            Ok(reply) if reply.code == code::UNAVAILABLE => return Err(refused(&reply.why.to_string())),
            // A token need not cover every spelling.
            _ => {}
        }
    }
    Ok(usual.into())
}

/// Sends one operation, with the second verb if there is a `-cas`.
fn write(args: &KvArgs, verbs: [&str; 2], op: KvOp) -> Outcome {
    let number = |text: &Option<Text>, why| {
        text.as_ref().map_or(Ok(0), |text| text.to_string().parse().map_err(|_| refused(why)))
    };
    let op = KvOp {
        verb: verbs[usize::from(args.cas.is_some())].into(),
        index: number(&args.cas, "-cas takes the index that 'villein kv get -format=json' shows, or 0")?,
        flags: number(&args.flags, "-flags takes an unsigned number")?,
        ..op
    };
    ask(args, transaction(vec![op], if args.force { mode::FORCE } else { "" })).map(drop)
}

fn print_names(reply: &KvReply, is_json: bool, out: &mut impl Write) -> Outcome {
    let name: fn(&KvEntry) -> Value = |entry| entry.key.to_string().into();
    print_all(reply, is_json.then_some(name), |entry| escape::line(&entry.key).into_owned(), out)
}

fn transaction(ops: Vec<KvOp>, mode: &str) -> KvRequest {
    KvRequest { action: "txn".into(), ops, mode: mode.into(), ..KvRequest::default() }
}

/// Asks the agent how it would treat a transaction.
fn check(client: &mut Client, request: KvRequest) -> Result<KvReply, Failure> {
    call(client, KvRequest { action: "check".into(), ..request })
}

/// Prints what is there, and then each change. It outlasts a lost quorum and a restart of the agent.
fn watch(args: &KvArgs, mut request: KvRequest, is_json: bool, out: &mut impl Write) -> Outcome {
    let (mut client, mut known, mut has_warned) = (connect_for_keys(&args.rpc)?, BTreeMap::new(), false);
    request.wait = WAIT.as_nanos() as u64;
    loop {
        let reply = send(&mut client, request.clone());
        let is_lost = reply.as_ref().map_or_else(
            |error| !matches!(error, RpcError::Refused(_)),
            |reply| reply.code == code::UNAVAILABLE,
        );
        if is_lost && request.index > 0 {
            if !std::mem::replace(&mut has_warned, true) {
                warn("Lost contact with the store; retrying.");
            }
            std::thread::sleep(RETRY);
            client = connect_quietly(&args.rpc).unwrap_or(client);
            continue;
        }
        let KvReply { index, entries, .. } = checked(reply)?;
        let mut gone = std::mem::replace(
            &mut known,
            entries.iter().map(|entry| (entry.key.clone(), entry.index)).collect(),
        );
        for entry in entries.iter().filter(|entry| gone.remove(&entry.key) != Some(entry.index)) {
            match (is_json, args.recurse) {
                (true, _) => writeln!(out, "{}", as_json(to_json(entry).to_string()))?,
                (_, true) => writeln!(out, "{}", line(entry))?,
                _ => out.write_all(&as_output(&entry.value, true))?,
            }
        }
        for key in gone.keys() {
            match (is_json, args.recurse) {
                (true, _) => {
                    let deleted = json!({"key": key.to_string(), "deleted": true, "index": index});
                    writeln!(out, "{}", as_json(deleted.to_string()))?;
                }
                (_, true) => writeln!(out, "{} deleted", escape::line(key))?,
                _ => writeln!(out)?,
            }
        }
        out.flush()?;
        (request.index, has_warned) = (index, false);
    }
}

fn ask(args: &KvArgs, request: KvRequest) -> Result<KvReply, Failure> {
    call(&mut connect_for_keys(&args.rpc)?, request)
}

pub(super) fn call(client: &mut Client, request: KvRequest) -> Result<KvReply, Failure> {
    checked(send(client, request))
}

fn send(client: &mut Client, request: KvRequest) -> Result<KvReply, RpcError> {
    let token = std::env::var_os("VILLEIN_KV_TOKEN").unwrap_or_default().as_bytes().into();
    kv::call(client, KvRequest { token, ..request })
}

fn checked(reply: Result<KvReply, RpcError>) -> Result<KvReply, Failure> {
    match reply.map_err(failed("Error using the store")) {
        Ok(reply) if reply.code == code::CONFLICT => {
            Err(no_match(&format!("Nothing has changed: {}", reply.why)))
        }
        Ok(reply) if !reply.code.is_empty() => Err(refused(&reply.why.to_string())),
        Err(Failure::Message(text)) => Err(Failure::Remark(text)),
        reply => reply,
    }
}

/// The first bytes of standard input or of a file.
fn read_source(source: &[u8], most: usize) -> Result<Vec<u8>, Failure> {
    let (path, mut bytes) = (source.strip_prefix(b"@").unwrap_or(source), Vec::new());
    let result = match path {
        b"-" => io::stdin().take(most as u64).read_to_end(&mut bytes),
        path => open_input(OsStr::from_bytes(path))
            .and_then(|file| file.take(most as u64).read_to_end(&mut bytes)),
    };
    result
        .map(|_| bytes)
        .map_err(|error| refused(&format!("cannot read {}: {}", escape::line(path), os_words(&error))))
}

/// A pipe gets the exact bytes. A terminal gets whole lines, without control characters.
fn as_output(value: &[u8], needs_line: bool) -> Vec<u8> {
    let is_terminal = io::stdout().is_terminal();
    let mut bytes = if is_terminal { escape::block(value).as_bytes().to_vec() } else { value.to_vec() };
    bytes.extend(((is_terminal || needs_line) && !value.ends_with(b"\n")).then_some(b'\n'));
    bytes
}

/// The same for JSON, which stays valid.
fn as_json(text: String) -> String {
    if io::stdout().is_terminal() { escape::json(&text) } else { text }
}

fn print_all(
    reply: &KvReply,
    json: Option<fn(&KvEntry) -> Value>,
    text: fn(&KvEntry) -> String,
    out: &mut impl Write,
) -> Outcome {
    let all = match json {
        Some(json) => as_json(format!("{:#}\n", reply.entries.iter().map(json).collect::<Value>())),
        None => reply.entries.iter().map(|entry| text(entry) + "\n").collect(),
    };
    Ok(out.write_all(all.as_bytes())?)
}

fn line(entry: &KvEntry) -> String {
    format!("{}:{}", escape::line(&entry.key), escape::line(&entry.value))
}

fn to_json(KvEntry { key, value, flags, index, session }: &KvEntry) -> Value {
    let session = (!session.is_empty()).then(|| session.to_string());
    let (name, value) = str::from_utf8(value)
        .map_or_else(|_| ("base64", BASE64_STANDARD.encode(value)), |text| ("value", text.to_owned()));
    json!({"key": key.to_string(), name: value, "flags": flags, "index": index, "session": session})
}

fn refused(why: &str) -> Failure {
    Failure::Remark(for_stderr(&format!("Error: {why}")).into())
}

fn no_match(text: &str) -> Failure {
    warn(&for_stderr(text));
    Failure::Status(NO_MATCH)
}
