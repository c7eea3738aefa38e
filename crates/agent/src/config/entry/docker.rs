//! Parses the settings for Docker.

use crate::config::raw::RawConfig;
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
    /// `None` if Docker is off. `Err` is the message for the operator.
    pub(crate) fn parse(file: &RawConfig) -> Result<Option<DockerRule>, String> {
        let trusts_images = file.docker_image_labels == Some(true);
        Ok(socket(file)?.map(|socket| DockerRule { socket, trusts_images }))
    }
}

/// The socket that the key `docker` names.
pub(crate) fn socket(file: &RawConfig) -> Result<Option<PathBuf>, String> {
    let text = file.docker.as_ref().map(ToString::to_string).unwrap_or_default();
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
    use crate::config::decoder::decode;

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
            let found = socket(&decoded.file).map_err(drop);
            assert_eq!(found, expected.map(|path| path.map(PathBuf::from)), "{value}");
        }
    }
}
