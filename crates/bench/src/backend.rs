//! The application behind the services that agents check over HTTP.

use crate::cluster::host;
use crate::datacenter::SERVERS;
use crate::http::read_line;
use std::io::{self, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::thread;
use std::time::Instant;

/// Port of the services that are checked.
pub(crate) const PORT: u16 = 9000;

pub(crate) const HEALTHY: &str = "200 OK";
pub(crate) const UNHEALTHY: &str = "503 Service Unavailable";

/// The HTTP server that the checks ask. It ends with the first connection after this is dropped.
pub(crate) struct Backend {
    /// Paths, each with its status from now on.
    pub(crate) statuses: Sender<(String, &'static str)>,
    /// The time at which each of them was first served.
    pub(crate) served: Receiver<Instant>,
}

impl Backend {
    pub(crate) fn start() -> io::Result<Backend> {
        let listener = TcpListener::bind(Backend::addr())?;
        let ((statuses, orders), (reports, served)) = (mpsc::channel(), mpsc::channel());
        thread::spawn(move || serve(&listener, &orders, &reports));
        Ok(Backend { statuses, served })
    }

    pub(crate) fn addr() -> SocketAddr {
        (host(SERVERS), PORT).into()
    }
}

impl Drop for Backend {
    /// Frees the port, which the next run needs if it has no network of its own.
    fn drop(&mut self) {
        self.statuses = mpsc::channel().0;
        let _ = TcpStream::connect(Backend::addr());
    }
}

fn serve(listener: &TcpListener, orders: &Receiver<(String, &str)>, reports: &Sender<Instant>) {
    // Each path with its status, and whether that has been reported.
    let mut paths = Vec::new();
    for mut stream in listener.incoming().flatten() {
        match orders.try_recv() {
            Ok((path, status)) => paths.push((path, status, false)),
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return,
        }
        let Ok(path) = requested_path(&stream) else { continue };
        let entry = paths.iter_mut().rfind(|(known, ..)| *known == path);
        let status = entry.as_ref().map_or(HEALTHY, |(_, status, _)| status);
        if let Some((.., is_reported @ false)) = entry {
            *is_reported = reports.send(Instant::now()).is_ok();
        }
        let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        // An agent that has hung up checks again.
        let _ = stream.write_all(response.as_bytes());
    }
}

fn requested_path(stream: &TcpStream) -> io::Result<String> {
    let mut reader = BufReader::new(stream);
    let first = read_line(&mut reader)?;
    while !read_line(&mut reader)?.is_empty() {}
    Ok(first.split(' ').nth(1).unwrap_or_default().to_owned())
}
