//! Docker's API on a socket that a test can take away, with only that test's containers in the list.

use std::io::{self, BufRead, BufReader, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::{fs, thread};

const DOCKER: &str = "/var/run/docker.sock";

/// Both ends of each connection so far; `None` once the relay is closed.
type Streams = Arc<Mutex<Option<Vec<UnixStream>>>>;

pub(crate) struct Relay {
    path: PathBuf,
    /// The query that selects the test's containers.
    filter: String,
    streams: Streams,
}

impl Relay {
    pub(crate) fn new(path: PathBuf, label: &str) -> Relay {
        let mut relay = Relay { path, filter: filter(label), streams: Streams::default() };
        relay.open();
        relay
    }

    /// Lists the containers with this label from now on.
    pub(super) fn select(&mut self, label: &str) {
        self.close();
        self.filter = filter(label);
        self.open();
    }

    pub(super) fn open(&mut self) {
        let listener = UnixListener::bind(&self.path).expect("the directory is writable");
        self.streams = Arc::new(Mutex::new(Some(Vec::new())));
        let (streams, filter) = (Arc::clone(&self.streams), self.filter.clone());
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let mut streams = streams.lock().expect("no holder panics");
                let Some(streams) = streams.as_mut() else { return };
                let (docker, filter) = (UnixStream::connect(DOCKER).expect("Docker answers"), filter.clone());
                streams
                    .extend([&client, &docker].map(|end| end.try_clone().expect("a socket can be shared")));
                thread::spawn(move || {
                    // Either side may hang up at any time.
                    let _ = forward(&client, &docker, &filter);
                    shut([client, docker]);
                });
            }
        });
    }

    /// Cuts all connections and removes the socket, as a daemon does that exits.
    pub(super) fn close(&self) {
        shut(self.streams.lock().expect("no holder panics").take().unwrap_or_default());
        // Wakes the thread that accepts.
        let _ = UnixStream::connect(&self.path);
        let _ = fs::remove_file(&self.path);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.close();
    }
}

fn filter(label: &str) -> String {
    format!("filters=%7B%22label%22:%5B%22{}%22%5D%7D&", label.replace('=', "%3D"))
}

fn shut(streams: impl IntoIterator<Item = UnixStream>) {
    for stream in streams {
        let _ = stream.shutdown(Shutdown::Both);
    }
}

fn forward(mut client: &UnixStream, mut docker: &UnixStream, filter: &str) -> io::Result<()> {
    let (mut head, mut reader) = (String::new(), BufReader::new(client));
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Ok(());
        }
    }
    docker.write_all(head.replace("/containers/json?", &format!("/containers/json?{filter}")).as_bytes())?;
    io::copy(&mut docker, &mut client).map(drop)
}
