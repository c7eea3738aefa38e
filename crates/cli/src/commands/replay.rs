//! `replay`: runs an agent again from its recording, and shows it as `monitor` would have done.
//!
//! Decides what is shown first about a recording, and how a difference between the recorded and the replayed agent is
//! reported. Nothing is shown beyond that difference, because it never happened. Payloads appear only where `monitor` shows them; inputs and actions appear with the number of their bytes.

use std::io::{self, Read, Write};
use std::panic;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use villein_agent::Heard;
use villein_agent::io::Input;
use villein_agent::recording::{Build, End, Ending, Entry, MAGIC, Reader, SIGNATURE};
use villein_agent::replay::{Replay, Stop};
use villein_client::{Failure, Outcome};
use villein_config::{File, values};
use villein_core::gotext::duration;
use villein_core::note::Level;
use villein_host::fs::path::{Dir, open_input};
use villein_host::fs::recorder;
use villein_model::io::{Clock, Socket};
use villein_model::text::time::time_text;
use villein_rpc::system::os_words;

use super::{members, monitor, print_line};
use crate::args::ReplayArgs;

/// Bytes that are read from a pipe or a device, which may never end. A recording of the default `record_limit` fits.
const STREAM_BYTES: usize = 300 << 20;

pub(crate) fn run(args: &ReplayArgs, out: &mut impl Write) -> Outcome {
    let [path] = &args.files[..] else {
        return Err(Failure::Misuse(Some("One recording must be specified, after the flags.")));
    };
    let failed = |why: String| format!("{}: {why}", path.display()).into_bytes();
    let bytes = read(path).map_err(failed)?;
    let (header, reader) = Reader::open(&bytes).map_err(failed)?;
    if let Some(folder) = &args.extract {
        return extract(reader, folder, out);
    }
    let level = values::log_level(&File { log_level: args.log_level.clone(), ..File::default() });
    let level = level.map_err(String::into_bytes)?;
    let (recorded_by, start) = (header.build.clone(), header.clock);
    let mut replay = Replay::new(header, reader.clone())
        .map_err(|why| failed(format!("{why}; it was recorded by {recorded_by}")))?;
    writeln!(out, "==> Recording of an agent")?;
    out.write_all(replay.agent().banner().as_bytes())?;
    let outline = Outline::of(reader);
    let last = outline.last.unwrap_or(start);
    let seconds = Duration::from_secs(last.now.since(start.now).as_secs());
    let facts = [
        ("Recorded by", recorded_by.to_string()),
        ("From", time_text(start)),
        ("To", format!("{} ({})", time_text(last), duration(seconds))),
        ("Inputs", outline.inputs.to_string()),
        ("End", describe(&outline.ending)),
    ];
    for (label, value) in facts {
        writeln!(out, "    {label:>27}: {value}")?;
    }
    if let Some(entry) = print_log(&mut replay, args, level, out)? {
        report(&entry, &replay, out)?;
        writeln!(out, "==> The replay first diverged at input {}.", entry.number)?;
        writeln!(out, "    It ends there, because the rest would show things that never happened.")?;
        suggest_build(&recorded_by, out)?;
        return Err(Failure::AlreadyReported);
    }

    // The header has said so too, but a long log hides it.
    if matches!(outline.ending, Ending::Damaged(..)) && args.until.is_none() {
        writeln!(
            out,
            "==> The rest was not replayed, because the recording is {}.",
            describe(&outline.ending)
        )?;
        return Err(Failure::AlreadyReported);
    }
    Ok(())
}

/// Names the build that can replay a recording which has diverged.
fn suggest_build(recorded_by: &Build, out: &mut impl Write) -> Outcome {
    match recorder::build() {
        Ok(build) if build == *recorded_by => {
            writeln!(out, "    The builds are identical, so this is a bug in Villein. Please report it.")?;
        }
        Ok(build) => writeln!(out, "    For a faithful replay, use {recorded_by}. This is {build}.")?,
        Err(_) => writeln!(out, "    For a faithful replay, use {recorded_by}.")?,
    }
    Ok(())
}

/// Reads a recording. Of any other input it returns only the beginning, which [`Reader::open`] refuses.
fn read(path: &Path) -> Result<Vec<u8>, String> {
    let words = |error: io::Error| os_words(&error);
    let mut file = open_input(path).map_err(words)?;
    let mut bytes = Vec::new();
    (&file).take(2 * MAGIC.len() as u64).read_to_end(&mut bytes).map_err(words)?;
    if !bytes.starts_with(SIGNATURE) {
        return Ok(bytes);
    }

    if file.metadata().map_err(words)?.is_file() {
        file.read_to_end(&mut bytes).map_err(words)?;
        return Ok(bytes);
    }

    // Growing by doubling would overshoot the limit. If there is less memory, a short recording may still fit.
    let _ = bytes.try_reserve_exact(STREAM_BYTES);
    file.take(STREAM_BYTES as u64).read_to_end(&mut bytes).map_err(words)?;
    if bytes.len() > STREAM_BYTES {
        return Err(format!(
            "the stream exceeds {} MiB: save the recording in a file, and replay that",
            STREAM_BYTES >> 20
        ));
    }
    Ok(bytes)
}

/// Replays the recording and prints it. Returns the input at which the replay has diverged, if it has.
fn print_log<'a>(
    replay: &mut Replay<'a>,
    args: &ReplayArgs,
    level: Level,
    out: &mut impl Write,
) -> Result<Option<Entry<'a>>, Failure> {
    let (begin, number) = (Instant::now(), Arc::new(AtomicU64::new(0)));
    let (before, current) = (panic::take_hook(), number.clone());
    panic::set_hook(Box::new(move |panic| {
        before(panic);
        eprintln!("==> This happened at input {}.", current.load(Ordering::Relaxed) + 1);
    }));

    replay.agent().listen(args.notes);
    loop {
        let entry = match replay.step() {
            Ok(entry) => entry,
            Err(Stop::Diverged(entry)) => return Ok(Some(*entry)),
            Err(Stop::Ended(_)) => break,
        };
        number.store(entry.number, Ordering::Relaxed);
        for heard in replay.agent().heard() {
            match heard {
                Heard::Line(line_level, _) if line_level < level => {}
                Heard::Line(_, line) | Heard::Note(line) => print_line(out, &[line.as_bytes()])?,
                Heard::Event(record) => monitor::print(&record, out)?,
            }
        }
        if args.until.is_some_and(|until| u64::try_from(until).is_ok_and(|until| until <= entry.number)) {
            writeln!(out, "==> Members after input {}:", entry.number)?;
            print_line(out, &[&members::table(&replay.agent().members(), false)])?;
            return Ok(None);
        }
    }

    let count = number.load(Ordering::Relaxed);
    let took = begin.elapsed().as_secs_f64();
    writeln!(out, "==> Replayed {count} inputs in {took:.1} s: no divergence")?;
    Ok(None)
}

/// Prints the input and the actions of the first difference.
fn report(entry: &Entry<'_>, replay: &Replay<'_>, out: &mut impl Write) -> Outcome {
    writeln!(out, "==> Input {} at {} diverges from the recording:", entry.number, time_text(entry.clock))?;
    writeln!(out, "    {}", without_bytes(&format!("{:?}", entry.input)))?;
    writeln!(out, "    Actions in this replay:")?;
    for action in replay.outbox().actions() {
        writeln!(out, "      {}", without_bytes(&format!("{action:?}")))?;
    }
    Ok(())
}

/// Replaces lists of bytes by their length: they may contain secrets, and are of no use to a reader.
fn without_bytes(shown: &str) -> String {
    let mut pieces = shown.split('[');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let inside = piece.split(']').next().unwrap_or_default();
        if inside.len() < piece.len()
            && inside.bytes().all(|byte| byte.is_ascii_digit() || b", ".contains(&byte))
        {
            let count = inside.split(',').filter(|number| !number.is_empty()).count();
            text = format!("{text}{count} bytes{}", &piece[inside.len() + 1..]);
        } else {
            text.push('[');
            text.push_str(piece);
        }
    }
    text
}

/// Summary of a recording, made before it is replayed.
struct Outline {
    inputs: u64,
    last: Option<Clock>,
    ending: Ending,
}

impl Outline {
    fn of(mut reader: Reader<'_>) -> Outline {
        let (mut inputs, mut last) = (0, None);
        loop {
            match reader.entry() {
                Ok(entry) => (inputs, last) = (entry.number, Some(entry.clock)),
                Err((_, ending)) => return Outline { inputs, last, ending },
            }
        }
    }
}

fn describe(ending: &Ending) -> String {
    match ending {
        Ending::Proper(End::Exit) => "the agent exited".to_owned(),
        Ending::Proper(End::Full) => "size limit reached; the agent kept running".to_owned(),
        Ending::Proper(End::Behind) => "the disk was too slow; the agent kept running".to_owned(),
        Ending::Cut => {
            "truncated: the agent was killed or is still running, or the file is incomplete".to_owned()
        }
        Ending::Damaged(at, why) => format!("damaged at byte {at}: {why}"),
    }
}

/// Writes each packet that the gossip socket received into its own file.
fn extract(mut reader: Reader<'_>, folder: &Path, out: &mut impl Write) -> Outcome {
    let failed = |path: &Path, error| format!("{}: {}", path.display(), os_words(&error)).into_bytes();
    // Packets of a cluster without a key hold payloads, and the recording itself is for its owner too.
    let dir = Dir::create_all(folder, 0o700).map_err(|error| failed(folder, error))?;
    let mut written = 0;
    let ending = loop {
        let entry = match reader.entry() {
            Ok(entry) => entry,
            Err((_, ending)) => break ending,
        };
        if let Input::Datagram { socket: Socket::Gossip, bytes, .. } = entry.input {
            let name = format!("{:08}", entry.number);
            let saved = dir.entry(&name).recreate(0o600).and_then(|mut file| file.write_all(bytes));
            saved.map_err(|error| failed(&folder.join(name), error))?;
            written += 1;
        }
    };

    writeln!(out, "Wrote {written} packets to {}, named by input number.", folder.display())?;
    writeln!(
        out,
        "They contain names, addresses, tags and payloads as sent: encrypted only if the traffic was."
    )?;
    if matches!(ending, Ending::Damaged(..)) {
        writeln!(out, "==> The rest was not extracted, because the recording is {}.", describe(&ending))?;
        return Err(Failure::AlreadyReported);
    }
    Ok(())
}
