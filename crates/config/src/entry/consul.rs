//! Parses the settings of the Consul API.

use crate::File;
use std::path::{Path, PathBuf};
use villein_core::gotext::quote;

/// The value of `consul_datacenter`. Consul allows the same characters.
pub fn datacenter(file: &File) -> Result<String, String> {
    let name = file.consul_datacenter.as_deref().unwrap_or(b"dc1");
    if name.is_empty() || !name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte)) {
        return Err(format!("Invalid consul_datacenter {}: write letters, digits, '-' and '_'", quote(name)));
    }
    Ok(String::from_utf8_lossy(name).into_owned())
}

/// Whether there is a `catalog_socket`. A container gets its whole directory, so that must hold nothing else of the agent.
pub fn catalog_socket(file: &File) -> Result<bool, String> {
    let Some(path) = &file.catalog_socket else { return Ok(false) };
    let addresses = file.rpc_addr.iter().chain(&file.http_addr).chain(&file.consul_addr);
    let sockets = addresses.filter_map(|text| text.to_string().strip_prefix("unix:").map(PathBuf::from));
    let files = [&file.rpc_socket, &file.snapshot_path, &file.keyring_file, &file.run_dir]
        .into_iter()
        .flatten()
        .cloned();
    // systemd replaces the last one whenever the agent is stopped.
    let mut private = sockets.chain(files).chain(["/run/villein".into()]);
    let directory = path.parent().filter(|_| path.is_absolute()).unwrap_or(Path::new("/"));
    if private.any(|other| other.starts_with(directory)) || path.starts_with("/run/villein") {
        return Err(format!(
            "Invalid catalog_socket {}: it must be alone in its directory, and outside /run/villein: write \"/run/villein-catalog/consul.sock\"",
            quote(path.as_os_str().as_encoded_bytes())
        ));
    }
    Ok(true)
}
