//! How long an agent works on a file that follows a large cluster, and how much memory it takes:
//! `cargo run --release -p villein-agent --example files`.

use std::time::{Duration, Instant};
use villein_model::host::Host;
use villein_model::render::Form;
use villein_model::render::template::Template;

const MEMBERS: u16 = 5000;
const RUNS: usize = 15;

fn host(number: u16) -> Host {
    let mut host = Host::default();
    host.member.name = format!("web{number:05}").into();
    host.member.addr = vec![10, 0, (number >> 8) as u8, number as u8];
    host.member.port = 7946;
    host.member.status = "alive".into();
    let tags = [("role", "web"), ("port", "8080"), ("zone", "a"), ("version", "1.4.2")];
    host.member.tags = tags.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    host
}

/// Largest resident memory of this process so far, in KiB.
fn peak() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

fn main() -> Result<(), String> {
    let members: Vec<Host> = (0..MEMBERS).map(host).collect();
    let text = "{% for host in members %}\n    server {{ host.name | word }} {{ host.addr }}:\
                {{ host.tags.get('port', '80') | word }} check\n{% endfor %}\n";
    let template = Template::new("haproxy.cfg.j2", text);
    let forms = [
        ("hosts", Form::Hosts { domain: Some("lan".to_owned()) }),
        ("prometheus", Form::Prometheus { port: 9100 }),
        ("ansible", Form::Ansible),
        ("json", Form::Json),
        ("template", Form::Template(template)),
    ];
    println!("{MEMBERS} members, medians of {RUNS} runs");
    for (name, form) in forms {
        let before = peak();
        let mut times = Vec::new();
        let mut bytes = 0;
        for _ in 0..RUNS {
            let begin = Instant::now();
            bytes = form.render(&members, &host(0), None)?.bytes.len();
            times.push(begin.elapsed());
        }
        times.sort();
        let median: Duration = times[RUNS / 2];
        println!("{name:12} {median:10.1?} {:6} KiB, {:6} KiB more memory", bytes / 1024, peak() - before);
    }
    Ok(())
}
