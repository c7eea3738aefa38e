//! The entries of `tls`. Invariant: neither a mistake nor a reload turns an address with TLS into a plain one.

use super::{Entry, entries};
use crate::File;
use crate::diagnostic::Diagnostic;
use crate::raw::RawTls;
use std::path::{Path, PathBuf};
use villein_core::text::Text;
use villein_model::io::tls::TlsFiles;

impl Entry for RawTls {
    const LIST: &'static str = "tls";
    const NOUN: &'static str = "TLS setting";
    const ID: &'static str = "address";

    fn id(&self) -> Option<Text> {
        self.address.clone()
    }
}

impl File {
    /// Whether this element of `http_addr` or `consul_addr` has TLS.
    pub fn has_tls(&self, address: &[u8]) -> bool {
        self.tls.iter().any(|entry| entry.address.as_deref() == Some(address))
    }
}

impl RawTls {
    /// The files of this entry, if it is valid.
    pub fn files(&self) -> Option<TlsFiles> {
        parse(self).ok()
    }
}

pub fn parse(spec: &RawTls) -> Result<TlsFiles, Diagnostic> {
    let Some(address) = spec.address.as_ref().filter(|address| !address.is_empty()) else {
        return Err(Diagnostic::missing("address", "must be set: copy it from 'http_addr' or 'consul_addr'"));
    };
    if address.starts_with(b"unix:") {
        return Err(Diagnostic::fatal("address", "is a Unix socket, but TLS is for TCP: remove this entry"));
    }

    let authorities = spec.client_ca_file.as_deref();
    Ok(TlsFiles {
        address: address.to_string(),
        cert_file: path("cert_file", spec.cert_file.as_deref())?,
        key_file: path("key_file", spec.key_file.as_deref())?,
        // An empty path is an error too, or an unset variable in a template would admit every client.
        client_ca_file: authorities.map(|given| path("client_ca_file", Some(given))).transpose()?,
    })
}

fn path(key: &str, given: Option<&Path>) -> Result<PathBuf, Diagnostic> {
    match given.filter(|path| !path.as_os_str().is_empty()) {
        None => Err(Diagnostic::missing(key, "must be the path of a PEM file")),
        // Messages quote paths, so a pasted key must never count as one.
        Some(path) if path.to_string_lossy().contains("-----BEGIN") => {
            Err(Diagnostic::fatal(key, "contains PEM data: save it in a file, and write that file's path"))
        }
        Some(path) => Ok(path.to_owned()),
    }
}

/// Finds the entries of merged settings that name no listener. The intended listener would serve plain text.
pub(crate) fn unmatched(file: &File) -> impl Iterator<Item = Diagnostic> {
    file.tls.iter().enumerate().filter_map(|(at, spec)| {
        let address = spec.address.as_ref().filter(|address| !address.is_empty())?;
        let is_listed = file.http_addr.contains(address) || file.consul_addr.contains(address);
        let why = "is not in 'http_addr' or 'consul_addr': write the address in the same way in both places";
        (!is_listed).then(|| Diagnostic::fatal(format!("tls[{at}].address"), why))
    })
}

/// All listeners with TLS. `Err` is the message for the operator.
pub fn listeners(file: &File) -> Result<Vec<TlsFiles>, String> {
    let mut all = entries(&file.tls, parse);
    all.errors.extend(unmatched(file));
    all.strict()
}

/// Gives reloaded entries exactly the addresses of the `current` ones. Returns whether they differed, which needs a restart.
pub(crate) fn keep_addresses(reloaded: &mut Vec<TlsFiles>, current: &[TlsFiles]) -> bool {
    let wanted = std::mem::take(reloaded);
    let mut differs = wanted.len() != current.len();
    for old in current {
        let new = wanted.iter().find(|new| new.address == old.address);
        differs |= new.is_none();
        reloaded.push(new.unwrap_or(old).clone());
    }
    differs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decoder::decode;

    fn parsed(entries: &str) -> Result<Vec<TlsFiles>, String> {
        let json =
            format!(r#"{{"http_addr": [":1", "unix:/s"], "consul_addr": [":2"], "tls": [{entries}]}}"#);
        listeners(&decode(json.as_bytes()).expect("the types are right").file)
    }

    fn entry(address: &str, file: &str) -> String {
        format!(r#"{{"address": "{address}", "cert_file": "/c", "key_file": "{file}"}}"#)
    }

    #[test]
    fn entry_with_a_mistake_is_refused() {
        for (entries, expected) in [
            (entry("0.0.0.0:1", "/k"), "'tls[0].address' is not in"),
            (entry("", "/k"), "'tls[0].address' must be set"),
            (entry("unix:/s", "/k"), "is a Unix socket"),
            (entry(":1", ""), "'tls[0].key_file' must be the path"),
            (entry(":1", "-----BEGIN x"), "contains PEM data"),
            (entry(":1", r#"/k", "client_ca_file": ""#), "'tls[0].client_ca_file' must be the path"),
            ([entry(":2", "/k"), entry(":2", "/l")].join(","), "'tls[1].address' duplicates"),
        ] {
            let why = parsed(&entries).expect_err(&entries);
            assert!(why.contains(expected), "{why}");
        }
    }

    #[test]
    fn reload_changes_paths_but_not_addresses() {
        let current = parsed(&entry(":1", "/old")).expect("it is valid");
        for (entries, key_file, needs_restart) in [
            (entry(":1", "/new"), "/new", false),
            (String::new(), "/old", true),
            (entry(":2", "/new"), "/old", true),
            ([entry(":2", "/other"), entry(":1", "/new")].join(","), "/new", true),
        ] {
            let mut reloaded = parsed(&entries).expect("it is valid");
            assert_eq!(keep_addresses(&mut reloaded, &current), needs_restart, "{entries}");
            assert_eq!(Ok(reloaded), parsed(&entry(":1", key_file)));
        }
    }
}
