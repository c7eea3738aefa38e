//! `villein doctor -security`: what is exposed on each host.
//!
//! Each agent audits its own host when it is asked: the [`settings`] in effect, and the permissions that its files have now.
//! The client's agent does that first, and then asks the other members. Nothing is cached.
//!
//! Invariant: a host without a finding has been examined completely.

mod settings;

use self::settings::Subject;
use crate::cx::Cx;
use crate::cx::fanout::{Answers, NoAnswer};
use crate::cx::ids::FanOutOwner;
use crate::cx::part::{Input, Part};
use crate::cx::request::{RequestId, Response};
use crate::features::files::departed::may_return;
use crate::view::View;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use villein_config::Sources;
use villein_core::exchange_error::ExchangeError;
use villein_core::io::StreamId;
use villein_core::member::{CallNews, Member};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::exposure::{Exposure, Kind, bounded};
use villein_model::io::secret_files::{InspectedFiles, SecretFiles};
use villein_model::peer::PeerMessage;
use villein_model::presence::Presence;
use villein_model::remedy::argument;
use villein_model::text::escape;
use villein_rpc::Reply;
use villein_rpc::response::Finding;

/// Time for the disk to report the permissions of files. The other findings must still arrive within the caller's fan-out.
const AUDIT_DISK_TIME: Duration = Duration::from_secs(1);

/// Audits of this host that wait for its disk. Further audits report the files as not examined.
const AUDITS: usize = 8;

const UPGRADE: &str = "upgrade its agent to this release of Villein";

/// The audits in progress.
#[derive(Debug, Default)]
pub(crate) struct Security {
    next_id: u64,
    /// Audits of this host that wait for its disk, the oldest first.
    audits: BTreeMap<u64, Audit>,
    /// Requests that wait for other members, by the number of their fan-out.
    surveys: BTreeMap<u64, Survey>,
}

#[derive(Debug)]
struct Audit {
    requester: Requester,
    found: Vec<Exposure>,
    until: Instant,
}

#[derive(Debug)]
enum Requester {
    /// A client, with the hosts that it has named; empty for all.
    Client(RequestId, BTreeSet<Text>),
    Peer(StreamId),
}

#[derive(Debug)]
struct Survey {
    client: RequestId,
    found: Vec<(Text, Exposure)>,
}

impl Security {
    pub(crate) fn on_request(
        &mut self,
        client: RequestId,
        names: Vec<Text>,
        sources: &Sources,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) {
        let includes_self = names.is_empty() || names.iter().any(|name| **name == *cx.node.name());
        let requester = Requester::Client(client, names.into_iter().collect());
        if includes_self {
            self.audit(requester, sources, view, cx);
        } else {
            self.deliver(requester, Vec::new(), cx);
        }
    }

    fn on_call(
        &mut self,
        call: StreamId,
        news: &CallNews,
        sources: &Sources,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) {
        let CallNews::Heard { body, is_sealed, .. } = news else { return };
        let Some(PeerMessage::Audit { node }) = PeerMessage::decode(body) else { return cx.hang_up(call) };

        let found = if node != cx.node.name() {
            vec![Exposure::not_examined("another agent has its address", "see 'villein members'")]
        } else if *is_sealed {
            return self.audit(Requester::Peer(call), sources, view, cx);
        } else {
            // Anybody who reaches the port can make this call, so it learns only what it has just proved.
            let withheld = Exposure::partly_examined(
                "a host sends its other findings only over an encrypted connection",
                "encrypt the cluster, or run 'villein doctor -security' on each host",
            );
            settings::gossip(cx).into_iter().chain([withheld]).collect()
        };
        self.deliver(Requester::Peer(call), found, cx);
    }

    /// Judges the settings, and asks the driver about the files.
    fn audit(&mut self, requester: Requester, sources: &Sources, view: View<'_>, cx: &mut Cx<'_>) {
        let subject = Subject { settings: cx.settings, sources };
        let mut found: Vec<Exposure> = settings::gossip(cx).into_iter().collect();
        found.extend(subject.exposures(view.features.exec.admits_unsigned(cx)));

        let mut private = subject.private_files();
        private.extend(view.features.files.report().private_paths().cloned());
        if private.is_empty() && sources.paths.is_empty() {
            return self.deliver(requester, found, cx);
        }
        if self.audits.len() >= AUDITS {
            found.push(Exposure::partly_examined("too many audits wait for its disk", "try again"));
            return self.deliver(requester, found, cx);
        }

        let id = self.next_id;
        self.next_id += 1;
        cx.out.find_exposed(SecretFiles { id, config: encoded(&sources.paths), private: encoded(&private) });
        self.audits.insert(id, Audit { requester, found, until: cx.clock.now + AUDIT_DISK_TIME });
    }

    pub(crate) fn on_files(&mut self, files: &InspectedFiles, cx: &mut Cx<'_>) {
        let Some(Audit { requester, mut found, .. }) = self.audits.remove(&files.id) else { return };

        for path in &files.readable {
            let what = format!("every local user can read the secrets in {}", escape::line(path));
            let remedy = format!("run 'chmod o-rwx {}', and replace those secrets", argument(path));
            found.push(Exposure::new(Kind::SecretReadable, &what, &remedy));
        }
        for path in &files.writable {
            let what = format!(
                "every local user can write {}, and so have the agent run any command",
                escape::line(path)
            );
            let remedy = format!("run 'chmod o-w {}', and check the configuration", argument(path));
            found.push(Exposure::new(Kind::ConfigWritable, &what, &remedy));
        }
        for (path, why) in &files.failed {
            let why = format!("cannot inspect {}: {why}", escape::line(path));
            found
                .push(Exposure::partly_examined(&why, "run 'villein validate' on that host's configuration"));
        }
        self.deliver(requester, found, cx);
    }

    /// Passes on the findings about this host.
    fn deliver(&mut self, requester: Requester, mut found: Vec<Exposure>, cx: &mut Cx<'_>) {
        for exposure in &mut found {
            exposure.accept(&cx.settings.dynamic.accepted_findings);
        }
        match requester {
            Requester::Peer(call) => cx.send(call, &PeerMessage::Audited(bounded(found))),
            Requester::Client(client, names) => self.survey(client, &names, bounded(found), cx),
        }
    }

    fn survey(&mut self, client: RequestId, names: &BTreeSet<Text>, mut own: Vec<Exposure>, cx: &mut Cx<'_>) {
        if names.is_empty()
            && let Some(reason) = cx.stale.or(cx.incomplete)
        {
            let what = format!("its member list may lack hosts, which were not examined: {reason}");
            own.push(Exposure::new(Kind::NotExamined, &what, "see 'villein doctor'"));
        }
        let own_name = Text::from(cx.node.name());
        let mut found: Vec<_> = own.into_iter().map(|exposure| (own_name.clone(), exposure)).collect();
        for name in names.iter().filter(|name| cx.node.member(name).is_none()) {
            found.push((
                name.clone(),
                Exposure::not_examined("no member has this name", "see 'villein members'"),
            ));
        }

        let mut questions = Vec::new();
        for member in cx.node.members().filter(|member| member.name != own_name) {
            let is_wanted =
                if names.is_empty() { !has_left_for_good(&member, cx) } else { names.contains(&member.name) };
            if !is_wanted {
                continue;
            }
            if let Some(obstacle) = obstacle(&member) {
                found.push((member.name, obstacle));
            } else {
                let question = PeerMessage::Audit { node: &member.name }.encode();
                questions.push((member, question));
            }
        }

        let number = cx.fan_out_encoded(FanOutOwner::Security, questions);
        self.surveys.insert(number, Survey { client, found });
    }

    fn on_answers(&mut self, number: u64, answers: &Answers, cx: &mut Cx<'_>) {
        let Some(Survey { client, mut found }) = self.surveys.remove(&number) else { return };
        for (name, answer) in answers {
            found.extend(read_answer(answer.as_deref()).into_iter().map(|exposure| (name.clone(), exposure)));
        }

        found.sort_by(|(host, one), (other_host, other)| {
            (!one.is_critical, &one.code, host).cmp(&(!other.is_critical, &other.code, other_host))
        });
        let records = found.into_iter().map(|(node, exposure)| {
            let (weight, code) = exposure.weight_and_code();
            Finding {
                weight: weight.into(),
                code: code.into(),
                node,
                what: exposure.what.into(),
                remedy: exposure.remedy.into(),
            }
        });
        cx.respond(client, Response::Body(Reply::Findings(records.collect())));
    }

    #[inline]
    fn end_overdue_audits(&mut self, cx: &mut Cx<'_>) {
        while self.deadline().is_some_and(|until| until <= cx.clock.now)
            && let Some((_, Audit { requester, mut found, .. })) = self.audits.pop_first()
        {
            let why = "the inspection of its files has timed out";
            found.push(Exposure::partly_examined(why, "check its disks, and try again"));
            self.deliver(requester, found, cx);
        }
    }
}

impl Part for Security {
    type Peers<'a> = (&'a Sources, View<'a>);

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, (sources, view): Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Tick => self.end_overdue_audits(cx),
            Input::Call(call, news) => self.on_call(call, news, sources, view, cx),
            Input::Answers(number, answers) => self.on_answers(number, answers, cx),
            _ => {}
        }
    }

    #[inline]
    fn deadline(&self) -> Option<Instant> {
        self.audits.values().next().map(|audit| audit.until)
    }
}

fn encoded(paths: &[PathBuf]) -> Vec<Vec<u8>> {
    paths.iter().map(|path| path.as_os_str().as_encoded_bytes().to_vec()).collect()
}

fn has_left_for_good(member: &Member, cx: &Cx<'_>) -> bool {
    Presence::of_member(member, cx.node) == Presence::Left && !may_return(&member.name, cx.node)
}

/// Why a member cannot be asked.
fn obstacle(member: &Member) -> Option<Exposure> {
    if !member.status.is_here() {
        let why = format!("its status is {}", member.status.name());
        return Some(Exposure::not_examined(&why, "run this again when the host is back"));
    }
    let why = "it runs Serf, an early release of Villein, or \"dialect\": \"serf\"";
    (!member.versions.is_agent())
        .then(|| Exposure::not_examined(why, &format!("{UPGRADE}, with the default dialect")))
}

fn read_answer(answer: Result<&[u8], &NoAnswer>) -> Vec<Exposure> {
    let gap = match answer.map(PeerMessage::decode) {
        Ok(Some(PeerMessage::Audited(found))) => return bounded(found),
        Ok(_) => Exposure::not_examined(&NoAnswer::Unknown.to_string(), "run this command on that host"),
        Err(NoAnswer::Lost(ExchangeError::Closed)) => {
            Exposure::not_examined("it closed the connection, as an unsupported release may do", UPGRADE)
        }
        Err(why) => {
            Exposure::not_examined(&why.to_string(), "try again, or test the network with 'villein doctor'")
        }
    };
    vec![gap]
}

#[cfg(test)]
mod tests;
