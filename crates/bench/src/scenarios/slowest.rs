//! What is the costliest input that the limits admit? A search mutates inputs, and keeps those that take more CPU time.
//!
//! The agent is alone, with tags and instances up to their limits. So each request is one step of its event loop.

use super::Run;
use crate::cluster::host;
use crate::figures::{Figures, Target, Unit};
use crate::http::Client;
use crate::site::{CONSUL_PORT, Directories, HTTP_PORT, Outcome, PATIENCE, Site, wait_until};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde_json::json;
use std::convert::identity;
use std::io::{self, Write};
use std::net::TcpListener;
use std::time::{Duration, Instant};
use villein_core::rng::Rng;
use villein_rpc::Request;
use villein_rpc::instances::Register;

const TARGET_SECONDS: f64 = 0.05;

const PATTERN_PARTS: [&str; 24] = [
    "(?i)",
    r"\p{Any}",
    r"\pL",
    r"\PL",
    r"[\W_]",
    r"[\PLa]",
    r"[^\P{Lu}\P{Latin}k]",
    r"[\x{80}-\x{10ffff}]",
    r"[\x{80}-\x{fff}]",
    "k",
    "a",
    "a?",
    "a*",
    ".",
    ".?",
    "[a-z]?",
    "(a|b)*",
    "(a?){9}",
    "(a?){99}",
    "a{99}",
    "|",
    "a|",
    r"\b",
    "$x",
];

/// Fields of HPACK: with empty compressed strings, with short ones, with a long one, and from the table.
const HEADER_PARTS: [&[u8]; 5] = [
    &[0, 0x80, 0x80],
    &[0x0f, 0, 0x80],
    &[0x40, 0x81, 0x1f, 0x81, 0x1f],
    &[0x41, 0x85, 0, 0, 0, 0, 0],
    &[0x88],
];

/// An input, as parts that are each repeated so often.
type Genome = Vec<(usize, usize)>;

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    measure(run, figures).map_err(|error| error.to_string())
}

fn measure(run: &Run<'_>, figures: &mut Figures) -> Outcome {
    let settings =
        json!({"tags": {"long": "a".repeat(450)}, "consul_addr": [format!("{}:{CONSUL_PORT}", host(0))]});
    let site = &mut Site::start(run, Directories::new(run, "slowest")?, settings, identity)?;
    let time = Duration::from_secs(run.pick(30, 2));
    let patterns = PATTERN_PARTS.map(str::as_bytes);

    let of_members =
        |pattern: &[u8]| request_cost(site, HTTP_PORT, &format!("/v1/members?tag=long={}", escaped(pattern)));
    search("regular expression", (&patterns, 4096), time, of_members, figures)?;

    let listener = TcpListener::bind((host(0), 0))?;
    for port in 1..=20 {
        let check = format!("grpc://{}/", listener.local_addr()?).into();
        register(
            site,
            Register { name: "grpc".into(), port, check, every: "1s".into(), ..Register::default() },
        )?;
    }
    search(
        "gRPC response",
        (&HEADER_PARTS, 64_000),
        time,
        |block| response_cost(site, &listener, block),
        figures,
    )?;
    drop(listener);

    for number in 0..128 {
        let tags = [("long".into(), format!("{}{number}", "a".repeat(400)).into())].into();
        register(
            site,
            Register {
                name: "web".into(),
                port: 100 + number,
                check: "none".into(),
                tags,
                ..Register::default()
            },
        )?;
    }
    wait_until("the Consul API answers", || {
        Ok(connect(CONSUL_PORT)?.get("/v1/catalog/service/web")?.count()? == 128)
    })?;
    let of_filter = |pattern: &[u8]| {
        let filter = [b"Service.Meta.long matches `", pattern, b"`"].concat();
        request_cost(site, CONSUL_PORT, &format!("/v1/health/service/web?filter={}", escaped(&filter)))
    };
    search("filter", (&patterns, 4096), time, of_filter, figures)
}

/// Mutates the costliest inputs so far for this time, and reports the worst one.
fn search(
    name: &str,
    (parts, most_bytes): (&[&[u8]], usize),
    time: Duration,
    cost: impl Fn(&[u8]) -> Outcome<f64>,
    figures: &mut Figures,
) -> Outcome {
    let input = |genome: &Genome| -> Vec<u8> {
        genome.iter().flat_map(|(part, count)| parts[*part].repeat(*count)).collect()
    };
    let (mut rng, begin, mut tries) = (Rng::new([7; 32]), Instant::now(), 0);
    let mut best: Vec<(f64, Genome)> = vec![(0.0, Vec::new())];

    while begin.elapsed() < time {
        let genome = mutated(&best[rng.below(best.len())].1, parts.len(), &mut rng);
        let bytes = input(&genome);
        if bytes.len() > most_bytes {
            continue;
        }

        // Other work of the agent only adds time, so a promising input counts with the lesser of two runs. The second has one
        // more part, because the agent keeps its responses.
        tries += 1;
        let first = cost(&bytes)?;
        if best.len() < 8 || first > best[best.len() - 1].0 {
            best.push((first.min(cost(&[&bytes, parts[0]].concat())?), genome));
            best.sort_by(|one, other| other.0.total_cmp(&one.0));
            best.truncate(8);
        }
    }

    let (seconds, genome) = &best[0];
    figures.put(format!("{name}, CPU time"), Unit::Seconds, *seconds);
    figures.target(Target::Within(TARGET_SECONDS));
    let shown: Vec<String> =
        genome.iter().map(|(part, count)| format!("{count} × {}", parts[*part].escape_ascii())).collect();
    figures.note(format!("The costliest {name} of {tries}: {}", shown.join(", ")));
    Ok(())
}

fn mutated(genome: &Genome, parts: usize, rng: &mut Rng) -> Genome {
    let mut genome = genome.clone();
    for _ in 0..=rng.below(2) {
        let at = rng.below(genome.len() + 1);
        match (rng.below(5), genome.get_mut(at)) {
            (0, Some(_)) => drop(genome.remove(at)),
            (1, Some((part, _))) => *part = rng.below(parts),
            (2, Some((_, count))) => *count += 1 + rng.below(*count * 2),
            (3, Some((_, count))) => *count = count.div_ceil(2),
            _ => genome.insert(at, (rng.below(parts), 1 << rng.below(8))),
        }
    }
    genome
}

/// A refusal counts as well.
fn request_cost(site: &Site, port: u16, path: &str) -> Outcome<f64> {
    let (mut client, before) = (connect(port)?, site.cpu()?);
    match client.get(path) {
        Err(error) if !error.to_string().contains("HTTP/1.1 4") => return Err(error.into()),
        Ok(_) | Err(_) => {}
    }
    site.wait_until_asleep()?;
    Ok(site.cpu()? - before)
}

/// Answers the next check with this block of headers.
fn response_cost(site: &Site, listener: &TcpListener, block: &[u8]) -> Outcome<f64> {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
    };
    let (settings, headers, continuation, end_stream, end_headers) = (4, 1, 9, 1, 4);
    let mut response = [frame(settings, 0, 0, &[]), frame(headers, end_stream, 1, &[])].concat();
    response.extend(block.chunks(16_384).flat_map(|piece| frame(continuation, 0, 1, piece)));
    response.extend(frame(continuation, end_headers, 1, &[]));

    let (mut stream, _) = listener.accept()?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let before = site.cpu()?;
    // A check that has timed out meanwhile has closed its connection, and costs nothing.
    let _ = stream.write_all(&response).and_then(|()| io::copy(&mut stream, &mut io::sink()));
    site.wait_until_asleep()?;
    Ok(site.cpu()? - before)
}

fn register(site: &mut Site, instance: Register) -> Outcome {
    let id = format!("i{}", instance.port).into();
    site.lines.call(0, &Request::Register(Register { id, ..instance }))?;
    Ok(())
}

fn connect(port: u16) -> io::Result<Client> {
    let client = Client::connect((host(0), port).into(), "")?;
    client.set_timeout(PATIENCE)?;
    Ok(client)
}

fn escaped(text: &[u8]) -> String {
    percent_encode(text, NON_ALPHANUMERIC).to_string()
}
