//! One run of a health check: a command or a probe, with its timeout.

use super::listeners::Listeners;
use crate::cx::Cx;
use crate::cx::child::Command;
use crate::cx::ids::ChildOwner;
use std::net::{IpAddr, SocketAddr};
use villein_config::entry::check::{
    CheckRule, Method, NOT_EXECUTABLE_STATUS, NOT_FOUND_STATUS, ProbeOptions, Url, http_path_hint,
    resembles_http_path,
};
use villein_config::entry::http_check::{HttpCheck, authority};
use villein_core::gotext;
use villein_core::time::{Duration, Instant};
use villein_model::io::tls::Validity;
use villein_model::io::{
    ChildId, ChildStatus, GrpcCall, Probe, ProbeError, ProbeErrorKind, UrlProbe, http_response,
};
use villein_model::mysql;
use villein_model::text::escape;

/// Redirects that a check follows, as in Consul.
const CHECK_REDIRECTS: u8 = 10;

/// A run in progress.
#[derive(Debug)]
pub(super) enum Run {
    Command(Command),
    Probe {
        id: ChildId,
        until: Instant,
        longest: Duration,
        /// The number of redirects so far, and where the last one has led.
        redirected: Option<(u8, Box<Url>)>,
        /// Of the certificates that its requests have seen, the one that expires first.
        certificate: Option<Validity>,
    },
}

impl Run {
    pub(super) fn start(
        owner: ChildOwner,
        rule: &CheckRule,
        listeners: &mut Listeners,
        cx: &mut Cx<'_>,
    ) -> Run {
        let id = match &rule.method {
            Method::Nothing | Method::Reported(_) => unreachable!("such a check never starts"),
            Method::Command(line) => {
                return Run::Command(Command::start(owner, line, rule.timeout, cx));
            }
            Method::Tcp(url) | Method::Grpc(url) => connect(owner, rule, url, None, rule.timeout, cx),
            Method::Http(url, http) => connect(owner, rule, url, Some(http), rule.timeout, cx),
            Method::Accepts(port) => {
                let id = cx.ids.new_child(owner);
                cx.out.probe_accepts(id, SocketAddr::new(address(rule, cx), *port), rule.timeout);
                id
            }
            Method::Listens(_) => listeners.query(owner, cx),
        };
        Run::Probe {
            id,
            until: cx.clock.now + rule.timeout,
            longest: rule.timeout,
            redirected: None,
            certificate: None,
        }
    }

    /// Goes on with the next request if `output` is a redirect to follow, and returns whether it has. `Err` ends the run.
    pub(super) fn follow_redirect(
        &mut self,
        owner: ChildOwner,
        rule: &CheckRule,
        output: &[u8],
        cx: &mut Cx<'_>,
    ) -> Result<bool, ProbeError> {
        let (Run::Probe { id, until, redirected, .. }, Method::Http(first, http)) = (self, &rule.method)
        else {
            return Ok(false);
        };
        let output = String::from_utf8_lossy(output);
        let Some((_, location)) = output.split_once('\n').filter(|(line, _)| {
            rule.options.follows_redirects
                && matches!(http_response::status(line.as_bytes()), Some(301..=303 | 307 | 308))
        }) else {
            return Ok(false);
        };
        let (count, from) = redirected.as_ref().map_or((0, first), |(count, url)| (*count, url));
        if count == CHECK_REDIRECTS {
            return Err(ProbeError::other(format!("it redirects more than {CHECK_REDIRECTS} times")));
        }
        let to = http.redirect(from, location, address(rule, cx)).map_err(ProbeError::other)?;
        *id = connect(owner, rule, &to, Some(http), until.since(cx.clock.now), cx);
        *redirected = Some((count + 1, to.into()));
        Ok(true)
    }

    /// The result of a run that has ended, on the host that advertises the address `own`.
    pub(super) fn result(
        &self,
        rule: &CheckRule,
        status: &ChildStatus,
        output: &[u8],
        own: IpAddr,
    ) -> Result<(), ProbeError> {
        match (self, status) {
            (Run::Command(command), _) => {
                command.ended(status, output).map_err(|why| ProbeError::other(with_hint(why, rule, status)))
            }
            (_, ChildStatus::Exited(0)) => {
                rule.method.judge(output, own).map_err(|why| rejection(why, rule, output))
            }
            (_, ChildStatus::ProbeFailed(kind)) => Err(ProbeError::new(kind.clone(), escape::line(output))),
            (_, ChildStatus::NotStarted(why)) => Err(ProbeError::other(why)),
            _ => Err(ProbeError::other(escape::line(output))),
        }
    }

    /// Takes a certificate, if this run's probe has seen it.
    pub(super) fn on_certificate(&mut self, probe: ChildId, validity: Validity) {
        if let Run::Probe { id, certificate, .. } = self
            && *id == probe
        {
            *certificate = Validity::earliest(*certificate, Some(validity));
        }
    }

    pub(super) fn certificate(&self) -> Option<Validity> {
        match self {
            Run::Command(_) => None,
            Run::Probe { certificate, .. } => *certificate,
        }
    }

    pub(super) fn id(&self) -> ChildId {
        match self {
            Run::Command(Command { id, .. }) | Run::Probe { id, .. } => *id,
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match self {
            Run::Command(command) => command.deadline(),
            Run::Probe { until, .. } => Some(*until),
        }
    }

    /// `Some` if the run takes too long and is given up. The driver cannot end the look-up of a name.
    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) -> Option<Result<(), ProbeError>> {
        match self {
            Run::Command(command) => Some(command.on_tick(cx)?.map_err(ProbeError::other)),
            Run::Probe { until, .. } if cx.clock.now < *until => None,
            Run::Probe { longest, .. } => {
                let message = format!("timed out after {}", gotext::duration(*longest));
                Some(Err(ProbeError::new(ProbeErrorKind::TimedOut, message)))
            }
        }
    }
}

/// The error of a probe that has got an answer, which its check does not accept.
fn rejection(message: String, rule: &CheckRule, output: &[u8]) -> ProbeError {
    let mut lines = output.splitn(2, |byte| *byte == b'\n');
    let status_line = lines.next().unwrap_or_default();
    let location = lines.next().unwrap_or_default();

    let kind = http_response::status(status_line).map_or(ProbeErrorKind::Other, ProbeErrorKind::Status);
    let error = ProbeError::new(kind, message);
    if rule.options.shows_redirects {
        http_response::with_redirect(error, status_line, location)
    } else {
        error
    }
}

/// Whether a command has failed because it is no program, and was probably meant as an HTTP path.
pub(super) fn is_http_path(rule: &CheckRule, status: &ChildStatus) -> bool {
    // A shell cannot execute a directory, such as `/`, and does not find any other such path.
    let is_no_program = [NOT_EXECUTABLE_STATUS, NOT_FOUND_STATUS]
        .iter()
        .any(|code| *status == ChildStatus::Exited((*code).into()));
    is_no_program && matches!(&rule.method, Method::Command(line) if resembles_http_path(line))
}

/// Adds the remedy to the failure of such a command.
fn with_hint(why: String, rule: &CheckRule, status: &ChildStatus) -> String {
    if is_http_path(rule, status) { format!("{why} ({})", http_path_hint(rule.target)) } else { why }
}

/// What a URL without a host means.
fn address(rule: &CheckRule, cx: &Cx<'_>) -> IpAddr {
    rule.address.unwrap_or(cx.settings.node.addr.ip())
}

/// Starts a TCP, HTTP or gRPC probe.
fn connect(
    owner: ChildOwner,
    rule: &CheckRule,
    url: &Url,
    http: Option<&HttpCheck>,
    longest: Duration,
    cx: &mut Cx<'_>,
) -> ChildId {
    let (id, own, options) = (cx.ids.new_child(owner), address(rule, cx), &rule.options);
    let (host, port) = (url.host(own), url.port);
    let mut request = http.map_or_default(|http| http.request(url, own));
    let grpc = matches!(rule.method, Method::Grpc(_)).then(|| GrpcCall {
        authority: authority(url, own),
        service: url.path.strip_prefix('/').unwrap_or(&url.path).to_owned(),
    });
    // The address of an instance is never link-local.
    let plain =
        ProbeOptions { is_untrusted: options.is_untrusted && url.host.is_empty(), ..ProbeOptions::default() };
    let reads_greeting = matches!(rule.method, Method::Tcp(_)) && port == mysql::PORT;
    if !url.is_tls && !reads_greeting && grpc.is_none() && *options == plain {
        cx.out.probe(id, Probe::Connect { host, port, request, longest });
        return id;
    }
    if options.is_head {
        request = request.replacen("GET", "HEAD", 1);
    }
    let virtual_host = || http.cloned().unwrap_or_default().virtual_host(url, own);
    let probe = UrlProbe {
        hosts: [host].into_iter().chain(options.falls_back.then(|| own.to_string())).collect(),
        port,
        tls_name: url.is_tls.then(|| options.tls_server_name.clone().unwrap_or_else(virtual_host)),
        tls_skip_verify: options.tls_skip_verify,
        request,
        avoids_link_local: options.is_untrusted,
        longest,
        reads_greeting,
        expected_text: options.expected_text.clone(),
        grpc,
        reports_body: false,
    };
    cx.out.probe_url(id, probe);
    id
}
