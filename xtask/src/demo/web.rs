//! The demo's web service. It answers every request with the name of its node.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Serves in the background until the process exits. The status is 503 while the file `unhealthy` exists.
pub(super) fn serve(listener: TcpListener, name: &'static str, unhealthy: PathBuf) {
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let unhealthy = unhealthy.clone();
            // Browsers open connections that stay idle, and those must not delay the health check.
            std::thread::spawn(move || respond(&stream, name, &unhealthy));
        }
    });
}

fn respond(mut stream: &TcpStream, name: &str, unhealthy: &Path) -> io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    for line in BufReader::new(stream.take(64 * 1024)).lines() {
        if line?.is_empty() {
            break;
        }
    }
    let (status, body) = if unhealthy.exists() {
        ("503 Service Unavailable", format!("{name} is unhealthy\n"))
    } else {
        ("200 OK", format!("Hello from {name}\n"))
    };
    let headers = format!("Content-Type: text/plain\r\nContent-Length: {}\r\nConnection: close", body.len());
    stream.write_all(format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}").as_bytes())
}
