//! A mock of the three providers' APIs. Each server has the token `token-ID`, so that the mock can fail for one of them.

use serde_json::json;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

/// How the provider treats one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Unreachable,
    Expired,
    ReadOnly,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// The ID of the server that has the address; 0 for none.
    pub(super) owner: u8,
    pub(super) failures: BTreeMap<u8, Failure>,
    /// The servers that have asked for the address, also in vain.
    pub(super) assignments: Vec<u8>,
    pub(super) requests: usize,
    /// The target of an action that is running. It ends when its status is read the second time.
    pending: Option<(u8, bool)>,
}

pub(super) struct Provider {
    pub(super) url: String,
    state: Arc<Mutex<State>>,
}

impl Provider {
    pub(super) fn start() -> Provider {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let provider = Provider {
            url: format!("http://{}", listener.local_addr().expect("it is bound")),
            state: Arc::default(),
        };
        let state = provider.state.clone();
        thread::spawn(move || listener.incoming().flatten().for_each(|stream| _ = serve(&stream, &state)));
        provider
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread has panicked")
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<State>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> =
        (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    let body = std::io::read_to_string(reader.take(length.unwrap_or(0))).ok()?;
    let server = head.iter().find_map(|line| line.split_once("token-")?.1.get(..1)?.parse().ok())?;

    let request = format!("{} {body}", head[0].strip_suffix(" HTTP/1.1")?);
    let (status, body) = state.lock().ok()?.answer(server, request.trim_end())?;
    write!(
        stream,
        "HTTP/1.1 {status} Mock\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
    .ok()
}

impl State {
    /// `None` closes the connection without an answer.
    fn answer(&mut self, server: u8, request: &str) -> Option<(u16, String)> {
        let is_aws = request.starts_with("POST / ");
        let has = |parameter: &str| request.split([' ', '&']).any(|given| given == parameter);
        let assigns = request == format!(r#"POST /floating_ips/42/actions/assign {{"server": {server}}}"#)
            || request
                == format!(
                    r#"POST /reserved_ips/203.0.113.7/actions {{"type": "assign", "droplet_id": {server}}}"#
                )
            || has("Action=AssociateAddress")
                && has("AllocationId=eipalloc-7")
                && has(&format!("InstanceId=i-{server}"));
        self.requests += 1;
        self.assignments.extend(assigns.then_some(server));

        let refusal = |status, code: &str| {
            Some((
                status,
                format!(
                    "<Response><Errors><Error><Code>{code}</Code><Message>token-{server}</Message></Error></Errors></Response>"
                ),
            ))
        };
        match self.failures.get(&server) {
            Some(Failure::Unreachable) => return None,
            Some(Failure::Expired) => return refusal(401, "AuthFailure"),
            Some(Failure::ReadOnly) if assigns => return refusal(403, "UnauthorizedOperation"),
            _ => {}
        }

        let owner = (self.owner > 0).then_some(self.owner);
        let found = match request {
            _ if assigns && is_aws => {
                self.owner = server;
                return Some((
                    200,
                    "<AssociateAddressResponse><return>true</return></AssociateAddressResponse>".to_owned(),
                ));
            }
            _ if assigns => {
                self.pending = Some((server, false));
                return Some((201, json!({"action": {"id": 9}}).to_string()));
            }
            _ if has("Action=DescribeAddresses") && has("AllocationId.1=eipalloc-7") => {
                let instance = owner.map(|id| format!("<instanceId>i-{id}</instanceId>")).unwrap_or_default();
                let item = format!("<item><allocationId>eipalloc-7</allocationId>{instance}</item>");
                return Some((
                    200,
                    format!(
                        "<DescribeAddressesResponse><addressesSet>{item}</addressesSet></DescribeAddressesResponse>"
                    ),
                ));
            }
            "GET /floating_ips/42" => json!({"floating_ip": {"id": 42, "server": owner}}),
            "GET /reserved_ips/203.0.113.7" => {
                json!({"reserved_ip": {"droplet": owner.map(|id| json!({"id": id}))}})
            }
            "GET /floating_ips/actions/9" => {
                json!({"action": {"status": if self.advance() { "success" } else { "running" }}})
            }
            "GET /reserved_ips/203.0.113.7/actions/9" => {
                json!({"action": {"status": if self.advance() { "completed" } else { "in-progress" }}})
            }
            // Among them are all requests that would unassign the address.
            _ => panic!("the script has sent {request}"),
        };
        Some((200, found.to_string()))
    }

    /// Returns whether the action has ended.
    fn advance(&mut self) -> bool {
        match self.pending.take() {
            Some((server, false)) => self.pending = Some((server, true)),
            Some((server, true)) => self.owner = server,
            None => {}
        }
        self.pending.is_none()
    }
}
