//! `keys -rotate`: replaces the encryption key of the cluster, step by step.
//!
//! Every member installs the new key before any encrypts with it, and all encrypt with it before the old keys are
//! removed. The keys themselves record the progress: a new key carries a mark of the one that it replaces
//! ([`Key::replaces`]). An interrupted rotation can therefore be resumed, and two concurrent ones converge on one key.
//! A Serf agent can still have an old key in its keyring file after concurrent rotations; another rotation removes it.
//! All steps are idempotent, and work with members of any release and of Serf.
//!
//! Invariant: a key is removed only after all live members have confirmed that they use the new one.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Write};
use std::thread;
use std::time::{Duration, Instant};

use villein_client::{Failure, Outcome, error_text, failed};
use villein_core::crypto::{Key, RANDOM, newest};
use villein_model::text::escape;
use villein_rpc::client::KeyAnswer;
use villein_rpc::{Client, RpcError, Text};

/// Time for which a step waits for members that do not answer. Within it, a dead member is known as failed, and is not
/// asked any more.
const PATIENCE: Duration = Duration::from_mins(1);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);
/// Rounds of all steps. More than one is needed only if members come back, or another change runs at the same time.
const ROUNDS: usize = 10;

/// One step, for one key.
type Step = fn(&mut Client, &Key) -> Result<KeyAnswer, RpcError>;

const INSTALL: Step = |client, key| client.install_key(key.to_base64());
const USE: Step = |client, key| client.use_key(key.to_base64());
const REMOVE: Step = |client, key| client.remove_key(key.to_base64());
const LIST: Step = |client, _| client.list_keys();

/// Answers of the members to a step.
enum Done {
    /// All live members have done it.
    By(KeyAnswer),
    /// Some have refused. Holds their reasons.
    Refused(String),
}

struct Rotation<'a, W> {
    client: &'a mut Client,
    out: &'a mut W,
    /// All keys that were ever installed during this change.
    seen: Vec<Key>,
}

/// Replaces the key. The old ones are kept while members that have failed or left may need them, unless `ignores_failed`.
pub(super) fn run(client: &mut Client, ignores_failed: bool, out: &mut impl Write) -> Outcome {
    let mut rotation = Rotation { client, out, seen: Vec::new() };
    let keys = rotation.list()?;
    let mut key = match newest(&keys, &rotation.seen) {
        Some(begun) => {
            writeln!(rotation.out, "==> Resuming an unfinished key rotation...")?;
            begun.clone()
        }
        None => successor(&keys)?,
    };
    let mut refused = String::new();
    for _ in 0..ROUNDS {
        match rotation.change_to(&mut key, ignores_failed)? {
            Done::By(answer) => {
                let members_have = match answer.report.num_nodes {
                    1 => "the one live member has".to_owned(),
                    count => format!("all {count} live members have"),
                };
                writeln!(rotation.out, "==> Done: {members_have} only the new key.")?;
                writeln!(
                    rotation.out,
                    "On hosts that run Serf or have no snapshot_path, set keyring_file or put the new key in the configuration before the next restart. \
                     Run 'villein keys -list' to see it.\n\
                     If you provision hosts with encrypt_key, update it in your inventory, user data or image, or new hosts cannot join.\n\
                     Earlier join tokens are now invalid. Run 'villein token' for a new one."
                )?;
                return Ok(());
            }
            Done::Refused(why) => refused = why,
        }
        thread::sleep(PAUSE);
    }
    Err(unfinished(&refused))
}

impl<W: Write> Rotation<'_, W> {
    /// Does all steps once. If another change has brought a newer key, `key` becomes that one.
    fn change_to(&mut self, key: &mut Key, ignores_failed: bool) -> Result<Done, Failure> {
        loop {
            writeln!(self.out, "==> Installing the new key on all members...")?;
            if let Done::Refused(why) = self.step(INSTALL, key)? {
                return Err(unfinished(&why));
            }
            if !self.has_newer(key)? {
                break;
            }
        }
        writeln!(self.out, "==> Switching to the new key on all members...")?;
        let used = self.step(USE, key)?;
        if matches!(used, Done::Refused(_)) {
            return Ok(used);
        }
        if self.has_newer(key)? {
            return Ok(Done::Refused("another key rotation is in progress".to_owned()));
        }
        let mut old = self.list()?;
        old.retain(|other| other != key);
        if old.is_empty() {
            return Ok(used);
        }
        if !ignores_failed {
            self.check_absent()?;
        }
        writeln!(self.out, "==> Removing the old key from all members...")?;
        // The key that the new one replaces goes last, because its presence marks the rotation as unfinished.
        old.sort_by_key(|old| key.replaces(old));
        for old in &old {
            let removed = self.step(REMOVE, old)?;
            if matches!(removed, Done::Refused(_)) {
                return Ok(removed);
            }
        }
        // A list can be cut short, and a member can come back with an old key.
        if self.list()?.iter().any(|other| other != key) {
            return Ok(Done::Refused("some members still have other keys".to_owned()));
        }
        Ok(used)
    }

    /// Whether a newer key is installed. `key` becomes that one.
    fn has_newer(&mut self, key: &mut Key) -> Result<bool, Failure> {
        let keys = self.list()?;
        let newer = newest(&keys, &self.seen).filter(|newest| *newest != key);
        if let Some(newer) = newer {
            writeln!(self.out, "==> Another rotation is in progress; continuing with its key...")?;
            key.clone_from(newer);
        }
        Ok(newer.is_some())
    }

    /// All keys that are installed anywhere.
    fn list(&mut self) -> Result<Vec<Key>, Failure> {
        let nothing = Key::from_bytes(&[0; 16]).expect("16 bytes are a key");
        let listed = match self.step(LIST, &nothing)? {
            Done::By(answer) => answer.report.keys.unwrap_or_default(),
            Done::Refused(why) => return Err(unfinished(&why)),
        };
        let keys = listed.keys().filter_map(|text| Key::from_base64(str::from_utf8(text).ok()?).ok());
        let keys: Vec<Key> = keys.collect();
        for key in &keys {
            if !self.seen.contains(key) {
                self.seen.push(key.clone());
            }
        }
        Ok(keys)
    }

    /// Has all live members do a step, and waits for those that do not answer.
    fn step(&mut self, step: Step, key: &Key) -> Result<Done, Failure> {
        let begin = Instant::now();
        let mut told = BTreeSet::new();
        loop {
            let answer = step(self.client, key).map_err(|error| unfinished_as(&error_text(&error)))?;
            let KeyAnswer { error: Some(error), report } = &answer else { return Ok(Done::By(answer)) };
            if report.num_nodes == 0 {
                return Err(unfinished_as(error));
            }
            let said =
                |(name, why): (&Text, &Text)| format!("{} ({})", escape::line(name), escape::line(why));
            let said: Vec<String> = report.messages.iter().map(said).collect();
            let said = if said.is_empty() { escape::line(error).into_owned() } else { said.join(", ") };
            if report.num_err > 0 {
                return Ok(Done::Refused(said));
            }
            if begin.elapsed() > PATIENCE {
                return Err(unfinished(&said));
            }
            if told.insert(said.clone()) {
                writeln!(self.out, "    waiting for {said}")?;
            }
            thread::sleep(PAUSE);
        }
    }

    /// Refuses to remove keys with which members may come back. A stopped agent has left, but may well be started again.
    fn check_absent(&mut self) -> Result<(), Failure> {
        let members = self.client.members().map_err(failed("Error retrieving members"))?;
        let absent = members.iter().filter(|member| member.status != "alive");
        let absent: Vec<String> = absent
            .map(|member| format!("{} ({})", escape::line(&member.name), escape::line(&member.status)))
            .collect();
        if absent.is_empty() {
            return Ok(());
        }

        let text = format!(
            "\nAll live members use the new key. The old one stays installed, because these members need it to rejoin: {}\n\
             Start their agents, or remove each with 'villein force-leave -prune NAME'. Then finish with: villein keys -rotate\n\
             To lock them out now: villein keys -rotate -ignore-failed",
            absent.join(", ")
        );
        Err(Failure::Message(text.into_bytes()))
    }
}

/// Makes a key that replaces one of these.
fn successor(keys: &[Key]) -> Result<Key, Failure> {
    let Some(old) = keys.first() else {
        return Err(unfinished("no member has a key that this release supports"));
    };
    let mut random = [0; RANDOM];
    File::open("/dev/urandom")?.read_exact(&mut random)?;
    Ok(old.successor(&random))
}

fn unfinished(why: &str) -> Failure {
    unfinished_as(why.as_bytes())
}

fn unfinished_as(why: &[u8]) -> Failure {
    let text =
        format!("\nKey rotation is incomplete: {}\nTo resume, run: villein keys -rotate", escape::line(why));
    Failure::Message(text.into_bytes())
}
