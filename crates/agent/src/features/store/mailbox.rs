//! A queue of the store's long messages.
//!
//! Invariants: it holds no second copy of a page, and hands out no answer for which its agent has stopped asking. So an overload
//! ends with its cause.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use villein_core::store::kv::PageId;
use villein_core::time::{Duration, Instant};

/// Time after an agent's last question for which its answer is kept. One that waits asks every second.
const STORE_ANSWER_WANTED: Duration = Duration::from_millis(2500);

#[derive(Debug)]
pub(super) struct Letter {
    pub(super) to: SocketAddr,
    /// One message for a call, or several datagrams.
    pub(super) messages: Vec<Vec<u8>>,
    /// Set for answers: their pages, each with whether it is the last of its result. Other messages do not expire.
    pub(super) pages: Option<Vec<(PageId, bool)>>,
    pub(super) written_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Mailbox {
    letters: VecDeque<Letter>,
    bytes: usize,
    /// The pages of those letters, and of the ones that were taken but have not arrived.
    pages: BTreeMap<PageId, Page>,
}

#[derive(Debug)]
struct Page {
    asked_at: Instant,
    is_last: bool,
}

impl Letter {
    pub(super) fn len(&self) -> usize {
        self.messages.iter().map(Vec::len).sum()
    }

    fn page_ids(&self) -> impl Iterator<Item = &PageId> {
        self.pages.iter().flatten().map(|(id, _)| id)
    }
}

impl Mailbox {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.letters.is_empty()
    }

    /// Whether all pages of a letter are under way already.
    pub(super) fn has_copy(&self, letter: &Letter) -> bool {
        letter.page_ids().next().is_some() && letter.page_ids().all(|id| self.pages.contains_key(id))
    }

    pub(super) fn push(&mut self, letter: Letter) {
        if self.has_copy(&letter) {
            return;
        }
        for &(id, is_last) in letter.pages.iter().flatten() {
            self.pages.insert(id, Page { asked_at: letter.written_at, is_last });
        }
        self.bytes += letter.len();
        self.letters.push_back(letter);
    }

    /// Notes that a page is still wanted. Returns whether the replica need not see the question: it keeps the rest of a longer
    /// result only while it is asked.
    pub(super) fn on_ask(&mut self, id: PageId, now: Instant) -> bool {
        let Some(page) = self.pages.get_mut(&id) else { return false };
        page.asked_at = now;
        page.is_last
    }

    /// The next letter that is still wanted. Its pages count as under way until it is [settled](Mailbox::settle).
    pub(super) fn pop(&mut self, now: Instant) -> Option<Letter> {
        while let Some(letter) = self.letters.pop_front() {
            self.bytes -= letter.len();
            if self.is_wanted(&letter, now) {
                return Some(letter);
            }
            self.settle(&letter);
        }
        None
    }

    /// The letter has arrived, or is lost.
    pub(super) fn settle(&mut self, letter: &Letter) {
        for id in letter.page_ids() {
            self.pages.remove(id);
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        let wanted: VecDeque<Letter> = std::iter::from_fn(|| self.pop(now)).collect();
        self.bytes = wanted.iter().map(Letter::len).sum();
        self.letters = wanted;
    }

    fn is_wanted(&self, letter: &Letter, now: Instant) -> bool {
        let asked = letter.page_ids().filter_map(|id| self.pages.get(id)).map(|page| page.asked_at);
        letter.pages.is_none() || now.since(asked.fold(letter.written_at, Instant::max)) < STORE_ANSWER_WANTED
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn page(number: u64) -> PageId {
        PageId { run: 1, number, offset: 0 }
    }

    pub(in crate::features::store) fn answer(port: u16, number: u64, written_at: Instant) -> Letter {
        let to = SocketAddr::from(([10, 0, 0, 2], port));
        Letter { to, messages: vec![vec![0; 100]], pages: Some(vec![(page(number), true)]), written_at }
    }

    #[test]
    fn page_is_queued_once_until_it_has_arrived() {
        let (mut mailbox, now) = (Mailbox::default(), Instant::ORIGIN);
        mailbox.push(answer(1, 1, now));
        mailbox.push(answer(1, 1, now));
        assert_eq!(mailbox.bytes(), 100);
        let letter = mailbox.pop(now).expect("it is wanted");
        mailbox.push(answer(1, 1, now));
        assert!(mailbox.is_empty() && mailbox.on_ask(page(1), now));
        mailbox.settle(&letter);
        assert!(!mailbox.on_ask(page(1), now));
    }

    #[test]
    fn answer_expires_unless_its_question_is_repeated() {
        let (mut mailbox, then) = (Mailbox::default(), Instant::ORIGIN);
        mailbox.push(answer(1, 1, then));
        mailbox.push(answer(2, 2, then));
        mailbox.push(Letter { pages: None, ..answer(3, 0, then) });
        let now = then + STORE_ANSWER_WANTED;
        mailbox.on_ask(page(2), now);
        mailbox.expire(now);
        assert_eq!(mailbox.bytes(), 200);
        let ports: Vec<u16> =
            std::iter::from_fn(|| mailbox.pop(now)).map(|letter| letter.to.port()).collect();
        assert_eq!(ports, [2, 3]);
    }
}
