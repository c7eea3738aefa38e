//! One handshake, and the admission that results from it. The event loop moves whole records, and threads process them.
//!
//! Invariant: a client stays admitted only while the current authorities accept its certificate.

use super::{Clients, Latch, Session, State, TlsServer};
use crate::limits;
use crate::net::tls_errors::{Peer, cause, explain};
use futures_lite::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, future};
use rustls::ServerConnection;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::io;
use std::sync::Arc;

/// A record begins with its type, a version and its length (RFC 8446, 5.1).
const HEADER: usize = 5;
const HANDSHAKE_RECORD: u8 = 22;

/// The fatal alert `internal_error`.
const UNAVAILABLE: &[u8] = &[21, 3, 3, 0, 2, 2, 80];

const NOT_TLS: &str = "This port requires TLS: use https:// instead of http://\n";

/// The reason why a client may use its connection.
#[derive(Debug)]
pub(crate) struct Admission {
    server: Arc<TlsServer>,
    chain: Arc<[CertificateDer<'static>]>,
    time: UnixTime,
    clients_changed: Latch,
}

impl TlsServer {
    /// Completes a handshake, without a timeout. `set_busy` hears when the wait is the server's fault and no longer the
    /// client's, and the reverse. An error of the kind `InvalidData` says why the client was refused.
    pub(crate) async fn accept(
        self: Arc<Self>,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        set_busy: impl Fn(bool),
    ) -> io::Result<(Session, Admission)> {
        let mut header = [0; HEADER];
        stream.read_exact(&mut header).await?;
        if header[0] != HANDSHAKE_RECORD {
            return Err(refuse(stream, plain_answer().as_bytes(), "the client does not use TLS").await);
        }

        self.first_load.closed().await;
        let State { config, clients_changed, .. } = self.state().clone();
        let Some(config) = config else {
            return Err(refuse(
                stream,
                UNAVAILABLE,
                "this listener has no usable certificate, or no authority for clients",
            )
            .await);
        };

        let mut connection = Box::new(ServerConnection::new(config).map_err(io::Error::other)?);
        let mut thread = &self.hellos;
        let mut received = 0;
        loop {
            let length = HEADER + usize::from(u16::from_be_bytes([header[3], header[4]]));
            received += length;
            if received > limits::TLS_HANDSHAKE_BYTES {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the client's handshake is too large",
                ));
            }
            let mut record = header.to_vec();
            record.resize(length, 0);
            stream.read_exact(&mut record[HEADER..]).await?;

            set_busy(true);
            let result;
            (result, connection) =
                thread.run(move || (process(&mut connection, &record), connection)).await?;
            thread = &self.others;
            set_busy(false);

            let mut answer = Vec::new();
            while connection.wants_write() {
                connection.write_tls(&mut answer)?;
            }
            if let Err(error) = result {
                let why =
                    cause(&error).map_or_else(|| error.to_string(), |error| explain(error, Peer::Client));
                return Err(refuse(stream, &answer, &why).await);
            }
            stream.write_all(&answer).await?;
            if !connection.is_handshaking() {
                break;
            }
            stream.read_exact(&mut header).await?;
        }

        // The authorities may have changed during the handshake.
        set_busy(true);
        let chain = connection.peer_certificates().unwrap_or_default().into();
        let mut admission = Admission { server: self, chain, time: UnixTime::now(), clients_changed };
        admission.confirm().await?;
        Ok((Session::new(connection), admission))
    }
}

impl Admission {
    /// Waits until the listener no longer admits this client.
    pub(crate) async fn withdrawn(mut self) -> io::Error {
        loop {
            self.clients_changed.closed().await;
            if let Err(error) = self.confirm().await {
                return error;
            }
        }
    }

    /// Checks the client again if the authorities have changed.
    pub(super) async fn confirm(&mut self) -> io::Result<()> {
        while self.clients_changed.is_closed() {
            let State { clients, clients_changed, .. } = self.server.state().clone();
            let (chain, time) = (self.chain.clone(), self.time);
            let is_admitted = move || match (clients, chain.split_first()) {
                (Clients::Anybody, _) => true,
                (Clients::CertifiedBy(authorities), Some((leaf, issuers))) => {
                    authorities.verifier.verify_client_cert(leaf, issuers, time).is_ok()
                }
                _ => false,
            };

            if !self.server.others.run(is_admitted).await? {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "client_ca_file no longer admits the client",
                ));
            }
            self.clients_changed = clients_changed;
        }
        Ok(())
    }
}

fn process(connection: &mut ServerConnection, mut record: &[u8]) -> io::Result<()> {
    while !record.is_empty() {
        if connection.read_tls(&mut record)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        connection.process_new_packets().map_err(io::Error::other)?;
    }
    Ok(())
}

fn plain_answer() -> String {
    format!(
        "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{NOT_TLS}",
        NOT_TLS.len()
    )
}

/// Sends a last answer, and waits until the client closes. With unread bytes, our close would be a reset that destroys the answer.
async fn refuse(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), answer: &[u8], why: &str) -> io::Error {
    if stream.write_all(answer).await.is_ok() && stream.close().await.is_ok() {
        let mut rest = stream.take(limits::CLOSE_DISCARD as u64);
        let mut discarded = vec![0; limits::READ];
        while let Ok(1..) = rest.read(&mut discarded).await {
            future::yield_now().await;
        }
    }
    io::Error::new(io::ErrorKind::InvalidData, why)
}
