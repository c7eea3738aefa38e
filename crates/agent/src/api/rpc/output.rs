//! The output of one connection, in order. Whatever follows an unfinished list waits behind it.
//!
//! Invariant: the bytes of two responses or records never mix.

use super::lists::Lists;
use crate::api::listing::Reader;
use crate::cx::Cx;
use crate::limits::RPC_WINDOW_BYTES;
use std::collections::VecDeque;
use villein_model::account::Account;
use villein_model::io::{Conn, ConnOp};

#[derive(Debug)]
pub(super) struct Output {
    conn: u64,
    /// Bytes written since the driver last reported that everything was sent.
    in_flight: usize,
    /// Empty, or it begins with a list.
    queue: VecDeque<Part>,
    queued_bytes: usize,
}

#[derive(Debug)]
struct Part {
    /// A whole response or record, or the header of the list.
    bytes: Vec<u8>,
    list: Option<Reader>,
}

impl Output {
    pub(super) fn new(conn: u64) -> Output {
        Output { conn, in_flight: 0, queue: VecDeque::new(), queued_bytes: 0 }
    }

    /// Whether the client has read enough for a further response or record.
    pub(super) fn has_room(&self) -> bool {
        self.in_flight < RPC_WINDOW_BYTES && self.queue.is_empty()
    }

    pub(super) fn has_list(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Encoded bytes that the client may not have read.
    pub(super) fn unread(&self) -> usize {
        self.in_flight + self.queued_bytes
    }

    pub(super) fn write(&mut self, bytes: &[u8], cx: &mut Cx<'_>) {
        if self.queue.is_empty() {
            self.send(&[bytes], cx);
        } else {
            self.queued_bytes += bytes.len();
            self.queue.push_back(Part { bytes: bytes.to_vec(), list: None });
        }
    }

    /// Writes a header, and then a list as fast as the client reads it. Its snapshot is charged to `account` until then.
    pub(super) fn write_list(
        &mut self,
        header: Vec<u8>,
        reader: Reader,
        account: Account,
        lists: &mut Lists,
        cx: &mut Cx<'_>,
    ) {
        self.queued_bytes += header.len();
        self.queue.push_back(Part { bytes: header, list: Some(reader) });
        self.flush(lists, cx);
        if let Some(Part { list: Some(reader), .. }) = self.queue.back() {
            cx.buffers.add_snapshot(Conn::Rpc(self.conn), account, reader.snapshot());
        }
    }

    pub(super) fn on_drained(&mut self) {
        self.in_flight = 0;
    }

    /// Writes what waits, until a list needs more room or its turn.
    pub(super) fn flush(&mut self, lists: &mut Lists, cx: &mut Cx<'_>) {
        while let Some(part) = self.queue.front_mut() {
            let piece = match &mut part.list {
                Some(_) if self.in_flight >= RPC_WINDOW_BYTES => return,
                Some(reader) => match lists.next(self.conn, reader) {
                    None => return,
                    piece => piece,
                },
                None => None,
            };

            let head = std::mem::take(&mut part.bytes);
            self.queued_bytes -= head.len();
            if piece.as_ref().is_none_or(|piece| piece.is_last)
                && let Some(Part { list: Some(reader), .. }) = self.queue.pop_front()
            {
                cx.buffers.release_snapshot(Conn::Rpc(self.conn), Some(reader.snapshot()));
            }
            self.send(&[&head, piece.as_ref().map_or(&[], |piece| &piece.bytes)], cx);
        }
    }

    /// The outbox joins the slices into one write.
    fn send(&mut self, slices: &[&[u8]], cx: &mut Cx<'_>) {
        let was_below = self.in_flight < RPC_WINDOW_BYTES;
        for bytes in slices.iter().filter(|bytes| !bytes.is_empty()) {
            self.in_flight += bytes.len();
            cx.out.write(Conn::Rpc(self.conn), bytes);
        }
        if was_below && self.in_flight >= RPC_WINDOW_BYTES {
            cx.out.on(Conn::Rpc(self.conn), ConnOp::Drain);
        }
    }
}
