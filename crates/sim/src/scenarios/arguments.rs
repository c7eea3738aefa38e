//! The command-line description of a cluster whose behaviour a user wants to know.
//!
//! Decides which clusters can be simulated. An error names the flag, says what is wrong, and gives the allowed values.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use villein_core::config::Profile;
use villein_core::time::Duration;

/// A cluster, as its operator describes it.
#[derive(Clone, Debug, clap::Args)]
pub struct ClusterArguments {
    /// Number of nodes
    #[arg(long, alias = "hosts", value_name = "N", default_value_t = 100)]
    pub nodes: usize,
    /// Percentage of nodes that use Serf's dialect
    #[arg(long, value_name = "PERCENT", default_value_t = 0.0)]
    pub serf: f64,
    /// Packet loss in percent
    #[arg(long, value_name = "PERCENT", default_value_t = 0.0)]
    pub loss: f64,
    /// One-way latency between the nodes of a zone, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 0.2)]
    pub latency: f64,
    /// Timing profile, as in the agent's `-profile`: lan, wan or local
    #[arg(long, value_name = "NAME", default_value = "lan")]
    pub profile: String,
    /// Override a timing setting, such as `failure_after=5s` (agents accept it too) or `gossip_interval=100ms`
    /// (experiments only); can be repeated
    #[arg(long, value_name = "SETTING=VALUE")]
    pub set: Vec<String>,
}

/// Milliseconds that a packet may take. Satellites need 300.
pub(super) const LATENCIES: RangeInclusive<f64> = 0.0..=1000.0;

pub(super) const PERCENT: RangeInclusive<f64> = 0.0..=100.0;

const NODES: RangeInclusive<usize> = 2..=10_000;

/// Shortest intervals. With shorter ones the simulation would do nothing but probe and push/pull, as no real cluster
/// does.
const LEAST_PROBE_INTERVAL: Duration = Duration::from_millis(10);
const LEAST_PUSH_PULL_INTERVAL: Duration = Duration::from_secs(1);

impl ClusterArguments {
    /// The timing that the arguments describe; `Err` says what is wrong with the description.
    pub fn profile(&self) -> Result<Profile, String> {
        let mut profile = Profile::named(&self.profile)
            .ok_or_else(|| format!("--profile {}: expected lan, wan or local", self.profile))?;
        self.set.iter().try_for_each(|change| set(&mut profile, change))?;
        within("nodes", &self.nodes, &NODES)?;
        within("serf", &self.serf, &PERCENT)?;
        within("loss", &self.loss, &PERCENT)?;
        within("latency", &self.latency, &LATENCIES)?;
        Ok(profile)
    }
}

/// Refuses values outside the range, and NaN.
pub(super) fn within<T: Display + PartialOrd>(
    flag: &str,
    value: &T,
    range: &RangeInclusive<T>,
) -> Result<(), String> {
    let (least, most) = (range.start(), range.end());
    if range.contains(value) {
        Ok(())
    } else {
        Err(format!("--{flag} {value}: expected a value from {least} to {most}"))
    }
}

/// Duration in milliseconds or seconds, with its unit.
struct Span(Duration);

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Span, String> {
        let (number, unit) =
            text.strip_suffix("ms").map_or((text.strip_suffix('s'), 1.0), |number| (Some(number), 1e-3));
        let value =
            number.and_then(|number| number.parse::<f64>().ok()).filter(|value| (0.0..1e6).contains(value));
        value
            .map(|value| Span(Duration::from_secs_f64(value * unit)))
            .ok_or_else(|| "a duration such as 500ms or 2s".to_owned())
    }
}

/// Changes one setting of a profile.
fn set(profile: &mut Profile, change: &str) -> Result<(), String> {
    fn put<T, V: FromStr>(
        place: &mut T,
        value: &str,
        kind: &str,
        make: impl Fn(V) -> T,
    ) -> Result<(), String> {
        *place = make(value.parse().map_err(|_| kind.to_owned())?);
        Ok(())
    }
    let Some((name, value)) = change.split_once('=') else {
        return Err(format!("--set {change}: expected SETTING=VALUE"));
    };
    let time =
        |place: &mut Duration| put(place, value, "a duration such as 500ms or 2s", |span: Span| span.0);
    let number = |place: &mut u32| put(place, value, "a non-negative integer", |number: u32| number);
    let size = |place: &mut usize| put(place, value, "a non-negative integer", |number: usize| number);
    match name {
        "tcp_timeout" => time(&mut profile.tcp_timeout),
        "indirect_checks" => size(&mut profile.indirect_checks),
        "retransmit_mult" => number(&mut profile.retransmit_mult),
        "failure_after" => time(&mut profile.failure_after),
        "suspicion_mult" => number(&mut profile.suspicion_mult),
        "suspicion_max_timeout_mult" => number(&mut profile.suspicion_max_timeout_mult),
        "push_pull_interval" => time(&mut profile.push_pull_interval),
        "probe_timeout" => time(&mut profile.probe_timeout),
        "probe_interval" => time(&mut profile.probe_interval),
        "awareness_max_multiplier" => number(&mut profile.awareness_max_multiplier),
        "gossip_nodes" => size(&mut profile.gossip_nodes),
        "gossip_interval" => time(&mut profile.gossip_interval),
        "gossip_to_the_dead_time" => time(&mut profile.gossip_to_the_dead_time),
        _ => {
            return Err(format!(
                "--set {change}: unknown setting '{name}'. The settings are tcp_timeout, indirect_checks, \
                 retransmit_mult, failure_after, suspicion_mult, suspicion_max_timeout_mult, \
                 push_pull_interval, probe_timeout, probe_interval, awareness_max_multiplier, \
                 gossip_nodes, gossip_interval and gossip_to_the_dead_time"
            ));
        }
    }
    .map_err(|kind| format!("--set {change}: '{value}' is not {kind}"))?;
    check(profile).map_err(|why| format!("--set {change}: {why}"))
}

/// Refuses settings with which no cluster could work or no simulation would end.
fn check(profile: &Profile) -> Result<(), String> {
    let Profile { probe_interval, push_pull_interval, .. } = *profile;
    if probe_interval < LEAST_PROBE_INTERVAL {
        return Err(format!("probe_interval must be at least {LEAST_PROBE_INTERVAL:?}"));
    }
    if push_pull_interval < LEAST_PUSH_PULL_INTERVAL && !push_pull_interval.is_zero() {
        let least = LEAST_PUSH_PULL_INTERVAL;
        return Err(format!("push_pull_interval must be at least {least:?}, or 0s to disable push/pull"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        cluster: ClusterArguments,
    }

    fn profile(flag: &str) -> Result<Profile, String> {
        Line::try_parse_from(["sim", flag]).expect("it can be read").cluster.profile()
    }

    #[test]
    fn settings_parse_or_fail_with_remedy() {
        let mut profile = Profile::LAN;
        set(&mut profile, "suspicion_mult=6").unwrap();
        set(&mut profile, "gossip_interval=100ms").unwrap();
        set(&mut profile, "probe_interval=2s").unwrap();
        set(&mut profile, "push_pull_interval=0s").unwrap();
        assert_eq!((profile.suspicion_mult, profile.gossip_interval), (6, Duration::from_millis(100)));
        assert_eq!(profile.probe_interval, Duration::from_secs(2));
        for (change, remedy) in [
            ("x=1", "The settings are tcp_timeout"),
            ("suspicion_mult", "SETTING=VALUE"),
            ("probe_interval=3", "500ms"),
            ("probe_interval=0s", "probe_interval must be at least 10ms"),
            ("push_pull_interval=1ms", "0s to disable push/pull"),
        ] {
            let error = set(&mut profile.clone(), change).unwrap_err();
            assert!(error.contains(change) && error.contains(remedy), "{error}");
        }
    }

    #[test]
    fn impossible_cluster_is_refused() {
        for flag in ["--latency=0", "--loss=100", "--serf=33.3", "--nodes=2"] {
            assert_eq!(profile(flag), Ok(Profile::LAN), "{flag}");
        }
        for (flag, range) in [
            ("--latency=-5", "0 to 1000"),
            ("--latency=nan", "0 to 1000"),
            ("--loss=-5", "0 to 100"),
            ("--loss=101", "0 to 100"),
            ("--serf=inf", "0 to 100"),
            ("--nodes=1", "2 to 10000"),
        ] {
            let error = profile(flag).unwrap_err();
            assert!(
                error.contains(&flag.replace('=', " ").replace("nan", "NaN")) && error.contains(range),
                "{error}"
            );
        }
    }
}
