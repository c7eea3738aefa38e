//! How many queries for a service does a DNS server answer per second? `dnsperf` asks each for the same three A records.

use super::Run;
use crate::backend::{Backend, PORT};
use crate::cluster::{Agent, Program, host};
use crate::datacenter::{DNS_PORT, Datacenter, SERVERS, Service, has_api};
use crate::figures::{Figures, Target, Unit, skipped};
use crate::network::{self, Network};
use crate::process::Usage;
use crate::resolver::Resolver;
use std::net::IpAddr;
use std::process::Command;
use std::{fs, io};

const NAME: &str = "web.service.consul";

/// Number of open queries under full load, which is the default of `dnsperf`.
const OUTSTANDING: usize = 100;

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    if Program::find("dnsperf").is_none() {
        figures.note(skipped("the scenario", "dnsperf"));
        return Ok(());
    }
    if run.program.name == "dnsmasq" {
        let _network = Network::new();
        return measure(run, &Agent::start(&dnsmasq(run.program))?, figures);
    }
    let text = |error: io::Error| error.to_string();
    if !has_api(run.program).map_err(text)? {
        figures.note("This binary has no Consul API.");
        return Ok(());
    }
    let service = |agent| Service { name: "web".to_owned(), agent, port: PORT, interval: "1s" };
    let services: Vec<Service> = (0..SERVERS).map(service).collect();
    // Consul is at its best on a server, which answers from its own state. A client would forward every query.
    let datacenter = Datacenter::start(run.program, SERVERS, &services).map_err(text)?;
    let _backend = Backend::start().map_err(text)?;
    measure(run, &datacenter.agents[0], figures)
}

fn addresses() -> Vec<IpAddr> {
    (0..SERVERS).map(host).collect()
}

/// A dnsmasq that has only the service's records, and no upstream server.
fn dnsmasq(program: &Program) -> Command {
    let mut command = Command::new(&program.path);
    // With `--no-daemon` it keeps its user. A change of user would let it outlive this program.
    command
        .args(["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--bind-interfaces"])
        .args([format!("--listen-address={}", host(0)), format!("--port={DNS_PORT}")])
        .args(addresses().iter().map(|address| format!("--host-record={NAME},{address},1")));
    command
}

fn measure(run: &Run<'_>, server: &Agent, figures: &mut Figures) -> Result<(), String> {
    let resolver = Resolver::new((host(0), DNS_PORT).into())?;
    let size = resolver.wait_for(NAME, &addresses())?;
    let before = Usage::of(server.process())?;
    let report = dnsperf(run.pick(10, 1))?;
    let cpu = (Usage::of(server.process())? - before).cpu;
    resolver.expect(NAME, &addresses())?;
    let answers = answers(&report, size)?;
    figures.put("answers per second", Unit::Count, statistic(&report, "Queries per second:")?);
    figures.target(Target::AtLeast(1.5));
    figures.put("CPU time of the server per answer", Unit::Seconds, cpu / answers);
    figures.put("mean latency", Unit::Seconds, statistic(&report, "Average Latency (s):")?);
    figures.put("lost queries", Unit::Count, statistic(&report, "Queries lost:")?);
    figures.put("response", Unit::Bytes, size as f64);
    Ok(())
}

/// Runs `dnsperf`, and returns its report.
fn dnsperf(seconds: u32) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().map_err(|error| error.to_string())?.into_temp_path();
    // With a single line, `dnsperf` might rewind the file for every query.
    fs::write(&file, format!("{NAME} A\n").repeat(1000))
        .map_err(|error| format!("write {}: {error}", file.display()))?;
    let (flags, path) =
        (format!("-s {} -p {DNS_PORT} -q {OUTSTANDING} -l {seconds} -d", host(0)), file.to_string_lossy());
    network::run("dnsperf", &flags.split(' ').chain([&*path]).collect::<Vec<_>>(), "")
}

/// Number of responses, if all are NOERROR and have the `size` of a verified one. `dnsperf` does not look at the records, but
/// it rounds the mean size down, so a single response that lacks one shows.
fn answers(report: &str, size: usize) -> Result<f64, String> {
    let completed = statistic(report, "Queries completed:")?;
    if statistic(report, "NOERROR")? < completed || statistic(report, ", response")? as usize != size {
        return Err(format!("not all responses are NOERROR with {size} bytes:\n{report}"));
    }
    Ok(completed)
}

/// The number after `label`.
fn statistic(report: &str, label: &str) -> Result<f64, String> {
    let number = report.split_once(label).and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok());
    number.ok_or_else(|| format!("no '{label}' in the report of dnsperf:\n{report}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_and_short_responses_are_not_answers() {
        let report = "  Queries completed:    500 (100.00%)\n  Response codes:       NOERROR 500 (100.00%)\n  \
                      Average packet size:  request 36, response 84\n";
        assert_eq!(answers(report, 84), Ok(500.0));
        for (good, bad) in [("NOERROR 500", "NOERROR 499"), ("NOERROR", "SERVFAIL"), ("84", "83")] {
            assert!(answers(&report.replace(good, bad), 84).is_err(), "{bad}");
        }
    }
}
