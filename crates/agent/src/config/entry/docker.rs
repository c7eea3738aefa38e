//! Parses the settings for Docker.

use crate::config::extension::NewKeys;
use std::path::PathBuf;

/// Where Docker listens unless it is told otherwise.
const SOCKET: &str = "/var/run/docker.sock";

/// How containers are announced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DockerRule {
    pub(crate) socket: PathBuf,
    /// Whether labels count that a container has from its image.
    pub(crate) trusts_images: bool,
}

impl DockerRule {
    /// `None` if Docker is off, or its setting is invalid.
    pub(crate) fn of(keys: &NewKeys) -> Option<DockerRule> {
        Some(DockerRule {
            socket: socket(keys).ok()??,
            trusts_images: keys.docker_image_labels == Some(true),
        })
    }
}

/// The socket that the key `docker` names.
pub(crate) fn socket(keys: &NewKeys) -> Result<Option<PathBuf>, String> {
    let text = keys.docker.as_ref().map(ToString::to_string).unwrap_or_default();
    // `DOCKER_HOST` has a scheme.
    match text.strip_prefix("unix://").or_else(|| text.strip_prefix("unix:")).unwrap_or(&text) {
        "" | "false" => Ok(None),
        "true" => Ok(Some(SOCKET.into())),
        path if path.starts_with('/') => Ok(Some(path.into())),
        _ => Err(format!(
            "Invalid docker setting {}: write true, or the absolute path of a Unix socket such as \"{SOCKET}\"",
            villein_core::gotext::quote(text.as_bytes())
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::decode::decode;
    use crate::config::extension::of_file;

    #[test]
    fn docker_is_a_boolean_or_a_path() {
        for (value, expected) in [
            ("true", Ok(Some(SOCKET))),
            ("false", Ok(None)),
            (r#""/run/user/1000/docker.sock""#, Ok(Some("/run/user/1000/docker.sock"))),
            (r#""unix:///run/podman/podman.sock""#, Ok(Some("/run/podman/podman.sock"))),
            (r#""tcp://10.0.0.1:2375""#, Err(())),
            (r#""yes""#, Err(())),
        ] {
            let decoded = decode(format!(r#"{{"docker": {value}}}"#).as_bytes()).expect("its type is right");
            let found = socket(&of_file(&decoded).keys).map_err(drop);
            assert_eq!(found, expected.map(|path| path.map(PathBuf::from)), "{value}");
        }
    }
}
