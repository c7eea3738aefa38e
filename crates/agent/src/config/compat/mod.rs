//! The released interface of the configuration, in terms of the types with all keys.
//!
//! Only this module knows which keys the frozen types have. It also holds the stored form of a configuration, which depends
//! on that.

pub(crate) mod config;
pub mod decode;
pub mod origin;
pub(crate) mod recorded;
pub mod settings;
pub mod table;

use self::table::{CheckSpec, File, FileSpec, convert};
use crate::config::decoder::Problem;
use crate::config::entry::check::Method;
use crate::config::entry::file::{self, Fault, FileRule};
use crate::config::entry::http_check::HttpCheck;
use crate::config::entry::{Entries, check, entries};
use crate::config::kept::{self, KeptError};
use crate::config::lint::{self, Value};
use crate::config::merge::MergedSources;
use crate::config::raw::RawConfig;
use std::net::IpAddr;
use villein_core::crypto::Keyring;
use villein_core::member::Tags;
use villein_core::text::Text;

/// Unsets the keys that the frozen types do not have, with a warning, for a program that uses only the released interface.
pub(super) fn restrict(merged: &mut MergedSources) {
    let later = recorded::later_values(&merged.file, &merged.entry_files);
    if later.is_empty() {
        return;
    }
    let keys = later.into_iter().map(|(key, _)| key).collect::<Vec<_>>().join(", ");
    merged.warnings.push(format!("this program does not support these settings, and ignores them: {keys}"));
    if !merged.file.exec_authorized_keys.is_empty() || merged.file.exec_require_signature == Some(true) {
        // Without its keys, the allowlist would admit unsigned requests.
        merged.file.exec_allow.clear();
        merged
            .warnings
            .push("remote execution is disabled, because this program cannot verify signatures".to_owned());
    }
    if !merged.file.tls.is_empty() {
        // The program would serve these addresses in plain text.
        let plain = merged.file.http_addr.iter().filter(|address| !merged.file.has_tls(address));
        merged.file.http_addr = plain.cloned().collect();
        merged
            .warnings
            .push("the addresses in 'tls' are disabled, because this program has no TLS".to_owned());
    }
    merged.file = RawConfig::from(&File::from(&merged.file));
}

/// All texts of these settings that have a kind and are UTF-8.
pub fn values(file: &File) -> Vec<Value> {
    lint::values(&file.into())
}

/// Warnings about merged settings that hold on every machine. Line numbers are not known here.
pub fn remarks(file: &File) -> Vec<Problem> {
    lint::lint(&file.into()).into_iter().map(Problem::from).collect()
}

impl FileRule {
    /// Checks an entry.
    pub fn new(spec: &FileSpec) -> Result<FileRule, Fault> {
        file::parse(&spec.into()).map_err(file::to_fault)
    }
}

/// Finds all errors in the entries of `files` that do not depend on the machine: the key and the reason of each.
pub fn file_faults(specs: &[FileSpec]) -> Vec<(String, String)> {
    faults(entries(&convert(specs), file::parse))
}

/// Finds all errors in the entries of `checks`: the key and the reason of each.
pub fn check_faults(specs: &[CheckSpec]) -> Vec<(String, String)> {
    faults(entries(&convert(specs), check::parse))
}

fn faults<T>(entries: Entries<T>) -> Vec<(String, String)> {
    entries.errors.into_iter().map(|error| (error.key, error.reason)).collect()
}

/// Decodes a tags file. From release 0.1.0; the successor is [`kept::kept_tags`].
pub fn kept_tags(bytes: &[u8]) -> Result<Tags, String> {
    kept::kept_tags(bytes).map(|kept| kept.value).map_err(message)
}

/// Decodes a keyring file. From release 0.1.0; the successor is [`kept::kept_keys`].
pub fn kept_keys(bytes: &[u8]) -> Result<Keyring, String> {
    kept::kept_keys(bytes).map_err(message)
}

fn message(KeptError { what, problem }: KeptError) -> String {
    format!("{what}{}", problem.reason)
}

/// The method of a check. From release 0.3.0.
#[derive(Clone, Debug, PartialEq)]
pub enum Test {
    /// Runs this command line, which must exit with status 0.
    Command(Text),
    /// Connects. If there is a request, it is sent, and the response must have a status of 2xx.
    Connect {
        /// Name or address.
        host: String,
        /// Port.
        port: u16,
        /// HTTP request; may be empty.
        request: String,
    },
    /// Looks whether something listens on this port where other hosts can reach it.
    Listens(u16),
}

impl Test {
    /// Parses the `check` of a service on this port. `Err` says what is wrong with it.
    pub fn of_service(check: &[u8], port: u16) -> Result<Test, String> {
        let (request, url) = match Method::of_service(check, port)?.without_tls()? {
            Method::Command(line) => return Ok(Test::Command(line)),
            Method::Listens(port) => return Ok(Test::Listens(port)),
            Method::Accepts(_) | Method::Nothing | Method::Reported(_) => {
                unreachable!("only registrations and containers have these")
            }
            Method::Grpc(_) => unreachable!("it has been refused"),
            Method::Tcp(url) => (String::new(), url),
            Method::Http(url, _) => {
                let (slash, path) = (if url.path.starts_with('/') { "" } else { "/" }, &url.path);
                let headers = format!("Host: {}\r\nUser-Agent: villein\r\nConnection: close", url.authority);
                (format!("GET {slash}{path} HTTP/1.1\r\n{headers}\r\n\r\n"), url)
            }
        };
        if url.host.is_empty() {
            return Err("has no valid host and port".to_owned());
        }
        Ok(Test::Connect { host: url.host, port: url.port, request })
    }

    /// Evaluates the result of a probe. `Err` is one line.
    pub fn judge_finding(&self, found: &[u8], own: IpAddr) -> Result<(), String> {
        match self {
            Test::Connect { request, .. } if !request.is_empty() => HttpCheck::default().judge(found),
            Test::Listens(port) => Method::Listens(*port).judge(found, own),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{kept_keys, kept_tags};
    use crate::config::decode::decode;
    use villein_core::member::Tags;

    #[test]
    fn tags_and_keyring_files_decode_as_in_0_1_0() {
        assert_eq!(kept_tags(br#"{"role": "web"}"#), Ok(Tags::from([("role".into(), "web".into())])));
        let error = "Failed to decode tags file: invalid character 'x' after top-level value";
        assert_eq!(kept_tags(b"{} x"), Err(error.to_owned()));
        let keyring = kept_keys(br#"["AAAAAAAAAAAAAAAAAAAAAA=="]"#).expect("the key has 16 bytes");
        assert_eq!(keyring.keys().len(), 1);
        assert_eq!(kept_keys(b"[]").err().as_deref(), Some("Keyring file contains no keys"));
    }

    #[test]
    fn a_decode_error_is_a_standard_error() {
        let error: Box<dyn std::error::Error> = decode(b"{x").expect_err("it is not JSON").into();
        assert_eq!(error.to_string(), "invalid character 'x' looking for beginning of object key string");
    }

    #[test]
    fn trailing_text_and_repeated_keys_have_their_own_fields() {
        let decoded = decode(b"{\n\"bind\": \"a\",\n\"bind\": \"b\"}\nx").expect("both are tolerated");
        let repeated: Vec<_> = decoded.repeated.iter().map(|problem| (problem.line, &*problem.key)).collect();
        assert_eq!((decoded.rest, repeated), (Some(4), vec![(Some(2), "bind")]));
    }
}
