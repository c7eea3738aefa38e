//! Signs the request of each host when that host sends its nonce (exec.md 1).
//!
//! Only the nonce comes from outside; the rest of the statement is what the user typed. ssh-agent may wait for a person, so a
//! thread talks to it, while results, timeouts and Ctrl-C are handled as usual.
//!
//! Invariant: a request is signed at most once, so a host that relays another's nonces cannot make the command run twice.

use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ed25519_dalek::{Signer as _, SigningKey};
use villein_agent::client::exec::{Proof, Selector, Statement, hash};
use villein_model::ssh::{PublicKey, Signature};
use villein_rpc::Text;
use villein_rpc::request::Exec;

use super::ssh_agent::{AgentError, SshAgent};

/// A signature that takes this long probably waits for a person.
const SLOW: Duration = Duration::from_secs(2);

/// Where the private key is.
#[derive(Debug)]
pub(super) enum Key {
    File(Box<SigningKey>),
    Agent(SshAgent),
}

/// What the driver has to act on.
#[derive(Debug)]
pub(super) enum Event {
    Signed {
        seq: u64,
        proof: Vec<u8>,
    },
    /// A host has waited for [`SLOW`]. This comes at most once.
    Slow,
    /// Nothing more will be signed. A user who declines one confirmation is not asked for the next.
    Failed(AgentError),
    /// The host of this request waits for a signature that will not come.
    Abandoned(u64),
}

pub(super) struct Signer {
    backend: Backend,
    selector: Selector,
    user: Text,
    command: Vec<Text>,
    input_hash: [u8; 64],
    /// The targets of the requests that may still be signed, by `Seq`.
    unsigned: BTreeMap<u64, Text>,
    /// The requests whose nonce has arrived, by `Seq`.
    pending: BTreeMap<u64, Pending>,
    has_reported_slow: bool,
}

impl Signer {
    pub(super) fn new(key: Key, selector: Selector, request: &Exec) -> io::Result<Signer> {
        Ok(Signer {
            backend: match key {
                Key::File(key) => Backend::File(key),
                Key::Agent(agent) => Backend::spawn(agent)?,
            },
            selector,
            user: request.user.clone(),
            command: request.command.clone(),
            input_hash: hash(request.input.as_deref().unwrap_or_default()),
            unsigned: BTreeMap::new(),
            pending: BTreeMap::new(),
            has_reported_slow: false,
        })
    }

    /// Allows one signature for the request that has been sent to this host.
    pub(super) fn expect(&mut self, seq: u64, node: Text) {
        self.unsigned.insert(seq, node);
    }

    /// Withdraws that, because the request has ended or is being stopped. A signature that is under way is discarded.
    pub(super) fn cancel(&mut self, seq: u64) {
        self.unsigned.remove(&seq);
        self.pending.remove(&seq);
    }

    /// Starts to sign for a nonce in base64, if this request may be signed.
    pub(super) fn on_nonce(&mut self, seq: u64, nonce: &[u8]) {
        let Some(node) = self.unsigned.remove(&seq) else { return };
        let Some(message) = self.message(&node, nonce).map(Arc::<[u8]>::from) else { return };

        if let Backend::Agent { jobs, .. } = &self.backend {
            // If the thread has ended, `poll` finds its error.
            let _ = jobs.send(Job { seq, message: Arc::downgrade(&message) });
        }
        self.pending.insert(seq, Pending { message, since: Instant::now() });
    }

    /// Whether a host waits for its signature.
    pub(super) fn is_busy(&self) -> bool {
        !self.pending.is_empty()
    }

    /// The next event, without waiting for one.
    pub(super) fn poll(&mut self) -> Option<Event> {
        match &self.backend {
            Backend::File(key) => {
                let (seq, pending) = self.pending.pop_first()?;
                let bytes = key.sign(&Signature::signed_data(&pending.message)).to_bytes();
                Some(self.signed(seq, Signature { key: PublicKey(key.verifying_key().to_bytes()), bytes }))
            }
            Backend::Agent { results, .. } => {
                while let Ok((seq, result)) = results.try_recv() {
                    match result {
                        Ok(signature) => {
                            if self.pending.remove(&seq).is_some() {
                                return Some(self.signed(seq, signature));
                            }
                        }
                        Err(error) => {
                            self.backend = Backend::Failed;
                            return Some(Event::Failed(error));
                        }
                    }
                }
                self.poll_slow()
            }
            Backend::Failed => self.pending.pop_first().map(|(seq, _)| Event::Abandoned(seq)),
        }
    }

    fn poll_slow(&mut self) -> Option<Event> {
        if self.has_reported_slow || self.pending.values().all(|pending| pending.since.elapsed() < SLOW) {
            return None;
        }
        self.has_reported_slow = true;
        Some(Event::Slow)
    }

    fn message(&self, node: &[u8], nonce: &[u8]) -> Option<Vec<u8>> {
        let statement = Statement {
            node,
            nonce: &STANDARD.decode(nonce).ok()?.try_into().ok()?,
            user: &self.user,
            command: &self.command.iter().map(Text::as_bytes).collect::<Vec<_>>(),
            input_hash: &self.input_hash,
            selector: &self.selector,
        };
        Some(statement.message())
    }

    fn signed(&self, seq: u64, signature: Signature) -> Event {
        Event::Signed { seq, proof: Proof { selector: self.selector.clone(), signature }.encode() }
    }
}

struct Pending {
    message: Arc<[u8]>,
    since: Instant,
}

struct Job {
    seq: u64,
    /// It is gone once the request is cancelled, so the user is not asked to confirm in vain.
    message: Weak<[u8]>,
}

enum Backend {
    File(Box<SigningKey>),
    /// Each channel carries at most one item for each selected host.
    Agent {
        jobs: Sender<Job>,
        results: Receiver<(u64, Result<Signature, AgentError>)>,
    },
    Failed,
}

impl Backend {
    /// The thread is never joined, so that an open confirmation does not delay the exit.
    fn spawn(mut agent: SshAgent) -> io::Result<Backend> {
        let (jobs, queue) = channel::<Job>();
        let (finished, results) = channel();
        std::thread::Builder::new().name("signer".to_owned()).spawn(move || {
            for job in queue {
                let Some(message) = job.message.upgrade() else { continue };
                let result = agent.sign(&message);
                let has_failed = result.is_err();
                if finished.send((job.seq, result)).is_err() || has_failed {
                    break;
                }
            }
        })?;
        Ok(Backend::Agent { jobs, results })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signer_for_two_hosts() -> Signer {
        let key = Key::File(Box::new(SigningKey::from_bytes(&[1; 32])));
        let mut signer = Signer::new(key, Selector::default(), &Exec::default()).unwrap();
        signer.expect(1, "a".into());
        signer.expect(2, "b".into());
        signer
    }

    #[test]
    fn request_is_signed_once_and_never_after_a_stop() {
        let mut signer = signer_for_two_hosts();
        signer.cancel(2);
        let signed = [1, 1, 2, 3].map(|seq| {
            signer.on_nonce(seq, STANDARD.encode([7; 32]).as_bytes());
            matches!(signer.poll(), Some(Event::Signed { .. }))
        });
        assert_eq!(signed, [true, false, false, false]);
    }

    #[test]
    fn stop_during_signing_withdraws_the_job_and_its_signature() {
        let (jobs, queue) = channel();
        let (finished, results) = channel();
        let mut signer = Signer { backend: Backend::Agent { jobs, results }, ..signer_for_two_hosts() };
        for seq in [1, 2] {
            signer.on_nonce(seq, STANDARD.encode([7; 32]).as_bytes());
            finished.send((seq, Ok(Signature { key: PublicKey([1; 32]), bytes: [2; 64] }))).unwrap();
        }

        signer.cancel(1);
        let wanted: Vec<bool> = queue.try_iter().map(|job| job.message.upgrade().is_some()).collect();
        assert_eq!(wanted, [false, true]);
        assert!(matches!(signer.poll(), Some(Event::Signed { seq: 2, .. })));
        assert!(signer.poll().is_none());
    }
}
