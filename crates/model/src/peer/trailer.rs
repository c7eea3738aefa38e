//! The bytes that follow a [`PeerMessage`]. Releases that do not know a trailer, or its later parts, ignore them. So a trailer
//! can only hold what is safe to ignore, and a new part goes last.

use super::{ExamKind, HostReport, PeerMessage, ReleasedReport};
use crate::alerts::{Details, Exchange, News};
use crate::elections::ElectionView;
use crate::limits::{ACCEPTED_WARNINGS, PROBLEM_TEXT, REPORT_PROBLEMS};
use crate::outages::{DepartureMemory, OutageDigest};
use crate::problem::{Acceptance, Coding, Dependency, Problem};
use crate::report_details::ReportDetails;
use crate::site_change::RecalledSite;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use villein_core::text::Text;
use villein_core::wire::native;

/// Follows [`PeerMessage::AwaitDrain`], since 0.4.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DrainScope {
    /// The service that is meant; empty for the host.
    pub service: Text,
    /// The version of the host's list in the catalog.
    pub version: u64,
}

/// The third part after [`PeerMessage::Reported`], since 0.7.
#[derive(Debug, Default, Serialize, Deserialize)]
struct ReportCodes {
    /// One for each problem.
    codings: Vec<Coding>,
    accepted: Vec<String>,
    uptime_seconds: Option<u64>,
}

/// The fourth part after [`PeerMessage::Reported`], since 0.8: the dependencies of each problem. It is left out if none has any.
type ReportDependencies = Vec<Vec<Dependency>>;

/// The fifth part, since 0.10: the unreachable backends of each problem. It is left out if none has any.
type ReportBackends = Vec<Vec<SocketAddr>>;

/// Follows [`PeerMessage::Alerts`], since 0.7. The digest of the ledger follows it since 0.9.
#[derive(Debug, Serialize, Deserialize)]
struct AlertCodes {
    /// One for each alert.
    details: Vec<Option<Details>>,
    approved: Vec<News>,
}

/// The parts of a trailer that have not been read.
struct Parts<'a>(&'a [u8]);

impl Parts<'_> {
    /// `None` if the sender's release lacks this part.
    fn read<T: DeserializeOwned>(&mut self) -> Option<T> {
        let (part, rest) = postcard::take_from_bytes(self.0).ok()?;
        self.0 = rest;
        Some(part)
    }

    fn report_codes(&mut self) -> Option<ReportCodes> {
        self.read::<OutageDigest>()?;
        self.read::<Vec<ElectionView>>()?;
        self.read()
    }
}

fn split(bytes: &[u8]) -> Option<(PeerMessage<'_>, Parts<'_>)> {
    postcard::take_from_bytes(bytes).ok().map(|(message, rest)| (message, Parts(rest)))
}

fn join(message: &PeerMessage<'_>, trailer: Option<&impl Serialize>) -> Box<[u8]> {
    let mut bytes = message.encode().into_vec();
    if let Some(trailer) = trailer {
        native::append(trailer, &mut bytes);
    }
    bytes.into()
}

/// Encodes [`PeerMessage::Run`], and says whether the caller answers a challenge.
pub fn with_can_sign(run: &PeerMessage<'_>, can_sign: bool) -> Box<[u8]> {
    join(run, can_sign.then_some(&true))
}

pub fn can_sign(run: &[u8]) -> bool {
    split(run).and_then(|(_, mut parts)| parts.read()) == Some(true)
}

/// Encodes [`PeerMessage::Claimed`], and says whether the sender answers [`PeerMessage::AskStarted`].
pub fn with_reports_start(claimed: &PeerMessage<'_>, reports_start: bool) -> Box<[u8]> {
    join(claimed, reports_start.then_some(&true))
}

pub fn reports_start(claimed: &[u8]) -> bool {
    split(claimed).and_then(|(_, mut parts)| parts.read()) == Some(true)
}

/// Encodes [`PeerMessage::Examine`], with the kind of the test.
pub fn with_exam_kind(question: &PeerMessage<'_>, kind: ExamKind) -> Box<[u8]> {
    join(question, Some(&kind))
}

pub fn exam_kind(question: &[u8]) -> ExamKind {
    split(question).and_then(|(_, mut parts)| parts.read()).unwrap_or_default()
}

pub fn with_drain_scope(question: &PeerMessage<'_>, scope: &DrainScope) -> Box<[u8]> {
    join(question, Some(scope))
}

pub fn drain_scope(question: &[u8]) -> Option<DrainScope> {
    split(question)?.1.read()
}

/// Encodes [`PeerMessage::DrainProgress`], with the readers of the Consul API when only they are awaited.
pub fn with_awaited_readers(progress: &PeerMessage<'_>, readers: &str) -> Box<[u8]> {
    join(progress, Some(&readers))
}

pub fn awaited_readers(progress: &[u8]) -> Option<String> {
    split(progress)?.1.read()
}

/// Encodes the [`PeerMessage::DrainProgress`] that confirms, and says whether nothing on the sender's host follows drains. Since 0.10.
pub fn with_lacks_consumers(confirmation: &PeerMessage<'_>, lacks_consumers: bool) -> Box<[u8]> {
    join(confirmation, Some(&lacks_consumers))
}

/// `None` if the sender runs an earlier release.
pub fn lacks_consumers(confirmation: &[u8]) -> Option<bool> {
    split(confirmation).and_then(|(_, mut parts)| parts.read())
}

/// Encodes an answer to [`PeerMessage::ListDuties`].
pub fn with_elections(answer: &PeerMessage<'_>, views: &[ElectionView]) -> Box<[u8]> {
    join(answer, (!views.is_empty()).then_some(&views))
}

/// The elections in such an answer, or in a report.
pub fn elections(answer: &[u8]) -> Option<Vec<ElectionView>> {
    let (message, mut parts) = split(answer)?;
    if let PeerMessage::Reported(_) = message {
        parts.read::<OutageDigest>()?;
    }
    parts.read()
}

pub fn outage_digest(report: &[u8]) -> Option<OutageDigest> {
    split(report)?.1.read()
}

/// Encodes [`PeerMessage::Recalled`], with what the sender knows of a site that has the name in question. Since 0.10.
pub fn with_recalled_site(recalled: &PeerMessage<'_>, site: Option<&RecalledSite>) -> Box<[u8]> {
    join(recalled, site)
}

pub fn recalled_site(recalled: &[u8]) -> Option<RecalledSite> {
    let (PeerMessage::Recalled(_), mut parts) = split(recalled)? else { return None };
    parts.read()
}

/// Encodes [`PeerMessage::Outages`].
pub fn with_departure_memory(outages: &PeerMessage<'_>, memory: &DepartureMemory) -> Box<[u8]> {
    join(outages, Some(memory))
}

pub fn departure_memory(outages: &[u8]) -> Option<DepartureMemory> {
    split(outages)?.1.read()
}

impl HostReport {
    /// Encodes [`PeerMessage::Reported`] with all parts of its trailer.
    pub fn encode(self, outages: OutageDigest, elections: &[ElectionView]) -> Box<[u8]> {
        let (problems, codings) = self.problems.iter().map(Problem::encode).unzip();
        let accepted = self.accepted.iter().map(Acceptance::to_string).collect();
        let codes = ReportCodes { codings, accepted, uptime_seconds: self.uptime_seconds };
        let dependencies: ReportDependencies =
            self.problems.iter().map(|problem| problem.dependencies.clone()).collect();
        let backends: ReportBackends = self.problems.iter().map(|problem| problem.backends.clone()).collect();

        let message = PeerMessage::Reported(Box::new(ReleasedReport {
            version: self.version,
            unix_seconds: self.unix_seconds,
            problems,
            drained: self.drained,
            drained_services: self.drained_services,
            voter: self.voter,
            details: self.details.encode(),
        }));
        if !backends.iter().all(Vec::is_empty) {
            join(&message, Some(&(outages, elections, codes, dependencies, backends)))
        } else if dependencies.iter().all(Vec::is_empty) {
            join(&message, Some(&(outages, elections, codes)))
        } else {
            join(&message, Some(&(outages, elections, codes, dependencies)))
        }
    }

    /// `None` for any other message.
    pub fn decode(bytes: &[u8]) -> Option<HostReport> {
        let (PeerMessage::Reported(report), mut parts) = split(bytes)? else { return None };
        let codes = parts.report_codes();
        let dependencies = if codes.is_some() { parts.read::<ReportDependencies>() } else { None };
        let backends = if dependencies.is_some() { parts.read::<ReportBackends>() } else { None };
        let codes = codes.unwrap_or_default();

        let mut codings = codes.codings.into_iter();
        let released = report.problems.into_iter().take(REPORT_PROBLEMS);
        let mut problems: Vec<Problem> = released.map(|problem| problem.decode(codings.next())).collect();
        for (problem, dependencies) in problems.iter_mut().zip(dependencies.into_iter().flatten()) {
            problem.dependencies = dependencies;
        }
        for (problem, backends) in problems.iter_mut().zip(backends.into_iter().flatten()) {
            problem.backends = backends;
        }

        // An entry with a code of a later release cannot concern a problem that this agent finds.
        let accepted =
            codes.accepted.iter().take(ACCEPTED_WARNINGS).filter(|text| text.len() <= PROBLEM_TEXT);
        Some(HostReport {
            version: report.version,
            unix_seconds: report.unix_seconds,
            problems,
            accepted: accepted.filter_map(|text| Acceptance::parse(text).ok()).collect(),
            uptime_seconds: codes.uptime_seconds,
            drained: report.drained,
            drained_services: report.drained_services,
            voter: report.voter,
            details: ReportDetails::decode(report.details),
        })
    }
}

impl Exchange {
    /// Encodes [`PeerMessage::Alerts`] with its trailer.
    pub fn encode(mut self) -> Box<[u8]> {
        let codes =
            self.approved.take().map(|approved| AlertCodes { details: self.ledger.details(), approved });
        match (codes, self.digest) {
            (Some(codes), Some(digest)) => join(&PeerMessage::Alerts(Box::new(self)), Some(&(codes, digest))),
            (codes, _) => join(&PeerMessage::Alerts(Box::new(self)), codes.as_ref()),
        }
    }

    /// `None` for any other message.
    pub fn decode(bytes: &[u8]) -> Option<Exchange> {
        let (PeerMessage::Alerts(mut exchange), mut parts) = split(bytes)? else { return None };
        if let Some(AlertCodes { details, approved }) = parts.read() {
            exchange.ledger.restore_details(details);
            exchange.approved = Some(approved);
            exchange.digest = parts.read();
        }
        Some(*exchange)
    }
}

/// Decodes a report or an exchange of alerts with its trailer, and encodes it again, for the fuzzer.
pub fn rewrite(bytes: &[u8]) -> Option<Box<[u8]>> {
    match HostReport::decode(bytes) {
        Some(report) => Some(report.encode(outage_digest(bytes)?, &elections(bytes).unwrap_or_default())),
        None => Exchange::decode(bytes).map(Exchange::encode),
    }
}
