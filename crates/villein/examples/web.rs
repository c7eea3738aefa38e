//! A web service that forwards `/call` to its peers in turn, and restarts without losing a request.
//!
//! Run `web a 127.0.0.1 127.0.0.1` and `web b 127.0.0.2 127.0.0.1`, ask `http://127.0.0.1:8080/call`, and send `b` a SIGTERM.

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use tokio::io::{self, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use villein::{Builder, Service};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<String> = std::env::args().collect();
    let [_, name, ip, seeds] = &args[..] else { return Err("usage: web NAME IP SEED,...".into()) };
    let ip: IpAddr = ip.parse()?;
    let cluster = Builder::new(name).bind((ip, 7946)).seeds(seeds.split(',')).start().await?;
    cluster.joined().await?;

    let (listener, mut terminate) = (TcpListener::bind((ip, 8080)).await?, signal(SignalKind::terminate())?);
    let registration = cluster.register(Service::new("web", 8080).http_check("/health")).await?;
    let mut drained = pin!(async {
        terminate.recv().await;
        registration.drain().await
    });

    let (mut watch, mut peers, mut requests) = (cluster.watch_service("web"), Vec::new(), JoinSet::new());
    let outcome = loop {
        tokio::select! {
            outcome = &mut drained => break outcome,
            all = watch.next() => {
                let all = all.ok_or_else(|| format!("{:?}", cluster.state()))?;
                peers = all.iter().filter(|one| one.is_healthy()).map(|one| one.addr).collect();
                println!("{} healthy", peers.len());
            }
            Ok((stream, _)) = listener.accept() => {
                let step = peers.len().min(1);
                peers.rotate_left(step);
                requests.spawn(serve(stream, peers.first().copied()));
            }
            Some(_) = requests.join_next() => {}
        }
    };
    requests.join_all().await;
    cluster.leave().await;
    Ok(outcome?)
}

/// Just enough HTTP. With axum, give `drained` to `with_graceful_shutdown`.
async fn serve(mut stream: TcpStream, peer: Option<SocketAddr>) -> io::Result<()> {
    let mut head = BufReader::new((&mut stream).take(8192)).lines();
    let is_call = head.next_line().await?.is_some_and(|line| line.starts_with("GET /call "));
    while head.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    match (is_call, peer) {
        (false, _) => stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n").await,
        (true, None) => stream.write_all(b"HTTP/1.0 503 Service Unavailable\r\n\r\n").await,
        (true, Some(peer)) => {
            let mut peer = TcpStream::connect(peer).await?;
            peer.write_all(b"GET /health HTTP/1.0\r\n\r\n").await?;
            io::copy(&mut peer, &mut stream).await.map(drop)
        }
    }
}
