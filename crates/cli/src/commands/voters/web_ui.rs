//! The addresses of an agent's web UI, for the output of `init`.

use villein_model::text::escape;
use villein_rpc::config::Configuration;
use villein_rpc::{Client, Request};

/// The URLs for a browser on the agent's host.
pub(super) fn urls(mut client: Client) -> Vec<String> {
    let config: Configuration = client.call(&Request::Config).unwrap_or_default();
    let with_tls = texts(&config, b"tls[", b"].address");
    let scheme = |address: &String| if with_tls.contains(address) { "https" } else { "http" };
    texts(&config, b"http_addr[", b"]").iter().filter_map(|address| url(scheme(address), address)).collect()
}

/// The values of the settings whose keys have this prefix and suffix.
fn texts(config: &Configuration, prefix: &[u8], suffix: &[u8]) -> Vec<String> {
    let matching =
        config.settings.iter().filter(|one| one.key.starts_with(prefix) && one.key.ends_with(suffix));
    matching.filter_map(|setting| serde_json::from_slice(&setting.value).ok()).collect()
}

/// `None` for a Unix socket, and for a port that the kernel has chosen.
fn url(scheme: &str, address: &str) -> Option<String> {
    let (host, port) = address.rsplit_once(':')?;
    if address.starts_with("unix:") || port == "0" {
        return None;
    }

    let host = match host {
        "" | "0.0.0.0" => "127.0.0.1",
        "[::]" => "[::1]",
        host => host,
    };
    Some(escape::line(format!("{scheme}://{host}:{port}/").as_bytes()).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_of_a_listener_suits_a_local_browser() {
        for (address, expected) in [
            ("10.0.0.1:7380", Some("http://10.0.0.1:7380/")),
            (":7381", Some("http://127.0.0.1:7381/")),
            ("[::]:7381", Some("http://[::1]:7381/")),
            ("127.0.0.1:0", None),
            ("unix:/run/villein/http.sock", None),
        ] {
            assert_eq!(url("http", address).as_deref(), expected);
        }
    }
}
