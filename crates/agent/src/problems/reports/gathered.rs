//! The reports of all other agents, as of one round of questions.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::cx::Cx;
use crate::cx::fanout::NoAnswer;
use crate::features::duties::Summary;
use crate::problems::cluster::outages::ReportedOutages;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_model::jobs::Record;
use villein_model::peer::HostReport;
use villein_rpc::voters::Voters;

/// The answers of all other agents.
#[derive(Debug)]
pub(crate) struct Gathered {
    /// Time at which the last one came.
    pub(crate) at: Instant,
    /// Times of day at which they were asked, and at which the last one came.
    pub(crate) window: (i64, i64),
    pub(crate) reports: BTreeMap<Text, Result<HostReport, NoAnswer>>,
    pub(crate) summary: Summary,
    pub(crate) outages: ReportedOutages,
    /// What the question to the store's leader has shown.
    pub(crate) voters: Option<Box<Voters>>,
    /// The last answer of the store, which may be from an earlier round. A slow store must not hide a failed run.
    pub(crate) jobs: Option<Arc<JobRecords>>,
}

/// The jobs that Villein starts.
#[derive(Debug)]
pub(crate) struct JobRecords {
    /// The time of day at which they were requested. They are judged as of then, so that old ones miss no run.
    pub(crate) asked: i64,
    pub(crate) by_name: Vec<(String, Record)>,
}

/// This host and those that have answered, by their releases, the oldest first.
pub(crate) fn releases<'a>(gathered: Option<&'a Gathered>, cx: &Cx<'_>) -> Vec<(&'a str, Vec<Text>)> {
    let mut releases: BTreeMap<&str, Vec<Text>> =
        [(env!("CARGO_PKG_VERSION"), vec![cx.node.name().into()])].into();
    for (name, report) in gathered.into_iter().flat_map(|gathered| &gathered.reports) {
        if let Ok(report) = report {
            releases.entry(&report.version).or_default().push(name.clone());
        }
    }

    let mut releases = Vec::from_iter(releases);
    releases.sort_by_key(|(version, _)| numbers(version));
    for (_, hosts) in &mut releases {
        hosts.sort();
    }
    releases
}

/// The numbers of a version, by which 0.10 follows 0.9.
fn numbers(version: &str) -> Vec<u32> {
    version.split(['.', '-', '+']).map_while(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered_by_their_numbers() {
        let versions = ["unknown", "0.8.0", "0.9.0", "0.9.2", "0.9.10", "0.10.0", "0.10.1-rc.1", "1.0.0"];
        assert!(versions.map(numbers).is_sorted_by(|older, newer| older < newer));
    }
}
