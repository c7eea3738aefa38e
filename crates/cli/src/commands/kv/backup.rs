//! `kv export`, and the format of `consul kv export`, which it writes and `kv import` reads.
//!
//! Invariant: a file is read whole or not at all.

use std::io::{self, BufWriter, IsTerminal, Write};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Deserialize, Serialize};
use serde_json::ser::{PrettyFormatter, Serializer};
use villein_client::{Failure, Outcome};
use villein_core::store::kv::{Change, Entry, Op, Verb, limits};
use villein_core::text::Text;
use villein_model::kv::{describe, from_base64};
use villein_model::text::{encoding, escape};
use villein_rpc::kv::{KvEntry, KvOp};
use villein_store::{Salvage, Unreadable, salvage};

use super::{read_source, refused};

/// Bytes of a file: a full store in base64, with room to spare.
const FILE: usize = 2 * limits::BYTES;

/// Bytes of a log: the largest snapshot and the batches after it, with room to spare.
const LOG: usize = 8 * limits::BYTES;

/// The capitals are those of `/v1/kv/?recurse`.
#[derive(Serialize, Deserialize)]
struct Record {
    #[serde(alias = "Key")]
    key: String,
    #[serde(alias = "Flags", default)]
    flags: u64,
    #[serde(alias = "Value")]
    value: Option<String>,
}

pub(super) fn export(entries: &[KvEntry], out: &mut impl Write) -> Outcome {
    if !io::stdout().is_terminal() {
        return encode(entries, out);
    }
    let mut json = Vec::new();
    encode(entries, &mut json)?;
    Ok(out.write_all(escape::json(&String::from_utf8_lossy(&json)).as_bytes())?)
}

fn encode(entries: &[KvEntry], out: &mut impl Write) -> Outcome {
    let record = |entry: &KvEntry| Record {
        key: entry.key.to_string(),
        flags: entry.flags,
        value: Some(BASE64_STANDARD.encode(&entry.value)),
    };
    let mut out = BufWriter::new(out);
    let serializer = &mut Serializer::with_formatter(&mut out, PrettyFormatter::with_indent(b"\t"));
    serde::Serializer::collect_seq(serializer, entries.iter().map(record)).map_err(io::Error::from)?;
    Ok(writeln!(out).and_then(|()| out.flush())?)
}

/// Exports the keys in a replica's file. After damage, it prints what is left and fails.
pub(super) fn export_log(path: &[u8], prefix: &[u8], out: &mut impl Write) -> Outcome {
    let (file, shown) = (read_source(path, LOG + 1)?, escape::line(path));
    let salvaged = if file.len() > LOG { Err(Unreadable::Damaged) } else { salvage(&file) };
    let Salvage { keys, is_first_intact, lost_from } = salvaged.map_err(|why| match why {
        Unreadable::Format(format) => refused(&format!("{shown} has format {format}, which needs a later release")),
        Unreadable::Damaged => refused(&format!(
            "{shown} is no log of the store, or its beginning is damaged. Logs are in /var/lib/villein/snapshot.store"
        )),
    })?;
    let entry = |(key, entry): (Text, Entry)| KvEntry {
        key,
        value: entry.value.to_vec(),
        flags: entry.flags,
        ..KvEntry::default()
    };
    let entries: Vec<KvEntry> =
        keys.into_iter().filter(|(key, _)| key.starts_with(prefix)).map(entry).collect();
    export(&entries, out)?;
    let wrong = (!is_first_intact)
        .then(|| "its snapshot fails its checksum, so a key or a value may be wrong".to_owned());
    let missing = lost_from.map(|offset| format!("the writes after byte {offset} are missing"));
    let damage: Vec<String> = wrong.into_iter().chain(missing).collect();
    if damage.is_empty() {
        return Ok(());
    }
    Err(refused(&format!(
        "{shown} is damaged: {}. Check the export before you import it",
        damage.join(", and ")
    )))
}

/// Reads a file that `export` has written, or standard input.
pub(super) fn read(source: &[u8]) -> Result<Vec<KvOp>, Failure> {
    parse(&read_source(source, FILE + 1)?).map_err(|why| refused(&format!("nothing was imported: {why}")))
}

fn parse(file: &[u8]) -> Result<Vec<KvOp>, String> {
    let too_much =
        || format!("the store holds at most {} keys and {} MiB", limits::KEYS, limits::BYTES >> 20);
    if file.len() > FILE {
        return Err(too_much());
    }
    let text = encoding::utf8(file);
    if text.contains(&0) {
        return Err(format!("the file {}", encoding::HAS_NUL_BYTES));
    }

    // The parser's own message may quote a value.
    let records: Vec<Record> = serde_json::from_slice(&text).map_err(|error| {
        let what = if error.is_eof() {
            "ends early"
        } else {
            "is no list of objects with \"key\" and \"value\", as 'kv export' prints it"
        };
        format!("the file {what} (line {}, column {})", error.line(), error.column())
    })?;
    let op = |Record { key, flags, value }| {
        let about = |why: String| format!("key '{:.100}': {why}", escape::line(key.as_bytes()));
        let value = from_base64(value.unwrap_or_default())
            .ok_or_else(|| about("the value is not base64".to_owned()))?;
        let op = Op { verb: Verb::Set, key: key.as_str().into(), value: value[..].into(), flags };
        Change::Transaction(vec![op]).check().map_err(|error| about(describe(error)))?;
        Ok(KvOp { verb: "set".into(), key: key.into(), value, flags, index: 0 })
    };
    let ops: Vec<KvOp> = records.into_iter().map(op).collect::<Result<_, String>>()?;
    let bytes: usize = ops.iter().map(|op| op.key.len() + op.value.len()).sum();
    if ops.len() > limits::KEYS || bytes > limits::BYTES { Err(too_much()) } else { Ok(ops) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::rng::Rng;

    #[test]
    fn export_is_imported_only_when_whole() {
        let rng = &mut Rng::new([1; 32]);
        for key in ["a", "dir/", "\"\n\\ é"].repeat(10) {
            let (value, flags) = (rng.seed()[..rng.below(32)].to_vec(), rng.u64());
            let mut file = Vec::new();
            assert!(
                export(
                    &[KvEntry { key: key.into(), value: value.clone(), flags, ..KvEntry::default() }],
                    &mut file
                )
                .is_ok()
            );
            assert!(
                parse(&file)
                    == Ok(vec![KvOp { verb: "set".into(), key: key.into(), value, flags, index: 0 }])
            );
            assert!((0..file.len() - 1).all(|end| parse(&file[..end]).is_err()));
        }
    }

    #[test]
    fn wrapped_and_missing_values_are_accepted() {
        let ops =
            parse(br#"[{"key": "a", "value": "YWJj\r\nZA==\n"}, {"key": "b/"}]"#).expect("Consul takes it");
        assert!(ops.iter().map(|op| &op.value[..]).eq([&b"abcd"[..], b""]));
    }

    #[test]
    fn errors_name_the_place_but_not_the_value() {
        for (file, expected) in [
            (r#"[{"key": "a", "value": "secret!"}]"#, "key 'a': the value is not base64"),
            (r#"[{"key": "", "value": ""}]"#, "not empty"),
            (r#"[{"key": "a", "flags": "secret"}]"#, "line 1, column 31"),
            (r#"["secret"]"#, "no list of objects"),
        ] {
            let why = parse(file.as_bytes()).err().expect(file);
            assert!(why.contains(expected) && !why.contains("secret"), "{why}");
        }
    }
}
