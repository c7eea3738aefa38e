//! Parses the settings for Docker.

use super::check::host_and_port;
use crate::File;

/// Where Docker listens unless it is told otherwise.
const SOCKET: &str = "/var/run/docker.sock";

/// How containers are announced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DockerRule {
    /// Each is a path, or `tcp://HOST:PORT`. There is at least one.
    pub sockets: Vec<String>,
    /// Whether labels count that a container has from its image.
    pub trusts_images: bool,
}

impl DockerRule {
    /// `None` if Docker is off. `Err` is the message for the operator.
    pub fn parse(file: &File) -> Result<Option<DockerRule>, String> {
        let trusts_images = file.docker_image_labels == Some(true);
        Ok(Some(DockerRule { sockets: sockets(file)?, trusts_images })
            .filter(|rule| !rule.sockets.is_empty()))
    }
}

/// The sockets that the key `docker` names.
pub fn sockets(file: &File) -> Result<Vec<String>, String> {
    let mut all = Vec::<String>::new();
    for text in file.docker.as_ref().map_or_default(ToString::to_string).split(',') {
        // `DOCKER_HOST` has a scheme.
        let socket = match text.strip_prefix("unix://").or_else(|| text.strip_prefix("unix:")).unwrap_or(text)
        {
            "" | "false" => continue,
            "true" => SOCKET,
            path if path.starts_with('/') => path,
            url if url.strip_prefix("tcp://").and_then(|rest| host_and_port(rest, 0)).is_some() => url,
            // The comma was part of a path.
            _ if all.last().is_some_and(|last| last.starts_with('/')) && !text.contains("://") => {
                all.last_mut().expect("a path precedes it").extend([",", text]);
                continue;
            }
            _ => {
                return Err(format!(
                    "Invalid docker setting {}: write true, the absolute path of a Unix socket such as \"{SOCKET}\", or tcp://HOST:PORT",
                    villein_core::gotext::quote(text.as_bytes())
                ));
            }
        };
        if !all.iter().any(|known| known == socket) {
            all.push(socket.to_owned());
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decoder::decode;

    #[test]
    fn docker_takes_a_switch_a_socket_or_a_list() {
        for (value, expected) in [
            ("true", Some(SOCKET)),
            ("false", Some("")),
            (r#""unix:///a,b""#, Some("/a,b")),
            (r#"["/a", "tcp://[::1]:2375", "unix:/a"]"#, Some("/a tcp://[::1]:2375")),
            (r#"["/a", "tcp://host"]"#, None),
            (r#""docker.sock""#, None),
        ] {
            let file =
                decode(format!(r#"{{"docker": {value}}}"#).as_bytes()).expect("the type is right").file;
            assert_eq!(sockets(&file).ok().map(|all| all.join(" ")).as_deref(), expected, "{value}");
        }
    }
}
