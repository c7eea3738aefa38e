//! Splits the output of a command into parts for the requesting agent.
//!
//! Long output is reduced to its head and tail, cut at line boundaries. Each part is sent only on request, because the client
//! may read slowly. Invariant: omitted bytes are counted.

use std::collections::VecDeque;
use villein_core::excerpt;
use villein_model::io::{ChildStatus, Printed};
use villein_model::peer::{PeerMessage, Piece};

/// Bytes of a command's output that are sent in one part. Of each command that is asked for, one part is under way.
const EXEC_PART: usize = 64 << 10;

/// Output that is not sent yet, and the end of the command.
#[derive(Debug)]
pub(super) struct Output {
    pieces: VecDeque<Waiting>,
    end: ChildStatus,
}

#[derive(Debug)]
struct Waiting {
    is_error: bool,
    skipped: u64,
    bytes: Vec<u8>,
    /// Bytes that are sent already.
    sent: usize,
}

impl Output {
    pub(super) fn new(end: ChildStatus, output: &Printed<'_>, errors: &Printed<'_>) -> Output {
        let pieces = pieces(false, output).into_iter().chain(pieces(true, errors));
        Output { pieces: pieces.filter(|piece| !piece.bytes.is_empty() || piece.skipped > 0).collect(), end }
    }

    /// Encodes the next part. The flag says whether it is the last one.
    pub(super) fn next(&mut self) -> (Box<[u8]>, bool) {
        let (mut room, mut part) = (EXEC_PART, Vec::new());
        // Pieces that are sent as a whole, and bytes of the next one.
        let (mut whole, mut begun) = (0, 0);
        for waiting in &self.pieces {
            if room == 0 {
                break;
            }
            let rest = &waiting.bytes[waiting.sent..];
            let bytes = &rest[..rest.len().min(room)];
            let skipped = if waiting.sent == 0 { waiting.skipped } else { 0 };
            part.push(Piece { is_error: waiting.is_error, skipped, bytes });
            room -= bytes.len();
            if bytes.len() < rest.len() {
                begun = bytes.len();
                break;
            }
            whole += 1;
        }
        let is_last = whole == self.pieces.len();
        let words = PeerMessage::Output { pieces: part, end: is_last.then(|| self.end.clone()) }.encode();
        self.pieces.drain(..whole);
        if let Some(waiting) = self.pieces.front_mut() {
            waiting.sent += begun;
        }
        (words, is_last)
    }
}

/// An output as one piece, or as its beginning and its end.
fn pieces(is_error: bool, printed: &Printed<'_>) -> Vec<Waiting> {
    let piece = |skipped, bytes: Vec<u8>| Waiting { is_error, skipped, bytes, sent: 0 };
    if printed.total <= (printed.first.len() + printed.last.len()) as u64 {
        return vec![piece(0, [printed.first, printed.last].concat())];
    }
    let first = excerpt::beginning(printed.first, printed.first.len());
    let last = excerpt::ending(printed.last);
    let skipped = printed.total - (first.len() + last.len()) as u64;
    vec![piece(0, first.to_vec()), piece(skipped, last.to_vec())]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All parts together: output and errors, with the number of bytes that are missing before a piece.
    fn collected(mut output: Output) -> (String, String, usize) {
        let (mut texts, mut parts) = ([String::new(), String::new()], 0);
        loop {
            let (part, is_last) = output.next();
            parts += 1;
            let Some(PeerMessage::Output { pieces, end }) = PeerMessage::decode(&part) else {
                panic!("it is an output")
            };
            assert_eq!(end, is_last.then_some(ChildStatus::Exited(3)));
            assert!(pieces.iter().map(|piece| piece.bytes.len()).sum::<usize>() <= EXEC_PART);
            for piece in pieces {
                let text = &mut texts[usize::from(piece.is_error)];
                if piece.skipped > 0 {
                    *text = format!("{text}[{}]", piece.skipped);
                }
                text.push_str(&String::from_utf8_lossy(piece.bytes));
            }
            if is_last {
                let [output, errors] = texts;
                return (output, errors, parts);
            }
        }
    }

    fn printed<'a>(first: &'a str, last: &'a str, total: u64) -> Printed<'a> {
        Printed { first: first.as_bytes(), last: last.as_bytes(), total }
    }

    #[test]
    fn a_short_output_is_one_part() {
        let output = Output::new(ChildStatus::Exited(3), &printed("a\n", "b", 3), &printed("", "oh", 2));
        assert_eq!(collected(output), ("a\nb".to_owned(), "oh".to_owned(), 1));
        let silent = Output::new(ChildStatus::Exited(3), &printed("", "", 0), &printed("", "", 0));
        assert_eq!(collected(silent), (String::new(), String::new(), 1));
    }

    #[test]
    fn long_output_drops_whole_lines_from_the_middle() {
        let output = printed("one\ntwo\nthr", "ur\nfive\n", 1000);
        let output = Output::new(ChildStatus::Exited(3), &output, &printed("", "", 0));
        assert_eq!(collected(output).0, "one\ntwo\n[987]five\n");
        let long = "x".repeat(EXEC_PART + 1);
        let output =
            Output::new(ChildStatus::Exited(3), &printed(&long, "", long.len() as u64), &printed("e", "", 1));
        assert_eq!(collected(output), (long, "e".to_owned(), 2));
    }
}
