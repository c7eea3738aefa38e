//! Parses the settings of the Consul API.

use crate::config::raw::RawConfig;
use villein_core::gotext::quote;

/// The value of `consul_datacenter`. Consul allows the same characters.
pub(crate) fn datacenter(file: &RawConfig) -> Result<String, String> {
    let name = file.consul_datacenter.as_deref().unwrap_or(b"dc1");
    if name.is_empty() || !name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte)) {
        return Err(format!("Invalid consul_datacenter {}: write letters, digits, '-' and '_'", quote(name)));
    }
    Ok(String::from_utf8_lossy(name).into_owned())
}
