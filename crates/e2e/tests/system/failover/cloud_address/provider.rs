//! A mock of the three providers' APIs. Each server has the token `token-ID`, so that the mock can fail for one of them.
//!
//! The account has two addresses. At AWS and DigitalOcean, an assignment displaces an address that is in its place.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

/// The private address of an assignment that names none.
pub(super) const PRIMARY: &str = "10.0.0.4";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Api {
    Hetzner,
    DigitalOcean,
    Aws,
}

/// How the provider treats one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Unreachable,
    Expired,
    ReadOnly,
    /// Assignments get this status and body.
    Refusal(u16, &'static str),
    /// Assignments get no answer, and take effect at [`State::complete_assignments`].
    Late,
    /// Only the list of addresses fails.
    NoList,
}

#[derive(Debug, Default)]
pub(super) struct Address {
    /// The ID of the server that has the address; 0 for none.
    pub(super) owner: u8,
    pub(super) private: String,
    pending: Option<Assignment>,
}

/// An assignment that has not taken effect. Its action ends when its status is read the second time.
#[derive(Debug)]
struct Assignment {
    api: Api,
    server: u8,
    private: String,
    was_read: bool,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) addresses: [Address; 2],
    pub(super) failures: BTreeMap<u8, Failure>,
    /// The servers that have asked for an address, also in vain.
    pub(super) assignments: Vec<u8>,
    pub(super) requests: usize,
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

impl Api {
    fn of(request: &str) -> Api {
        if request.contains(" /floating_ips") {
            Api::Hetzner
        } else if request.contains(" /reserved_ips") {
            Api::DigitalOcean
        } else {
            Api::Aws
        }
    }

    fn address_ids(self) -> [&'static str; 2] {
        match self {
            Api::Hetzner => ["42", "43"],
            Api::DigitalOcean => ["203.0.113.7", "203.0.113.8"],
            Api::Aws => ["eipalloc-7", "eipalloc-8"],
        }
    }

    /// The index of the address that the request assigns to this server, if it is such a request.
    fn assigned_address(self, request: &str, server: u8) -> Option<usize> {
        self.address_ids().iter().position(|id| match self {
            Api::Hetzner => {
                request == format!(r#"POST /floating_ips/{id}/actions/assign {{"server": {server}}}"#)
            }
            Api::DigitalOcean => {
                request
                    == format!(
                        r#"POST /reserved_ips/{id}/actions {{"type": "assign", "droplet_id": {server}}}"#
                    )
            }
            Api::Aws => {
                parameter(request, "Action") == Some("AssociateAddress")
                    && parameter(request, "AllocationId") == Some(id)
                    && parameter(request, "InstanceId") == Some(&format!("i-{server}"))
            }
        })
    }

    /// The answer to credentials that are expired, or else may only read. It repeats the token, which the script must not print.
    fn denial(self, failure: Failure, server: u8) -> (u16, String) {
        let (status, code) = match (self, failure) {
            (Api::Aws, Failure::Expired) => (401, "AuthFailure"),
            (_, Failure::Expired) => (401, "unauthorized"),
            (Api::Aws, _) => (403, "UnauthorizedOperation"),
            (Api::Hetzner, _) => (401, "token_readonly"),
            (Api::DigitalOcean, _) => (403, "forbidden"),
        };
        let message = format!("token-{server}");
        let body = match self {
            Api::Hetzner => json!({"error": {"code": code, "message": message}}).to_string(),
            Api::DigitalOcean => json!({"id": code, "message": message}).to_string(),
            Api::Aws => format!(
                "<Response><Errors><Error><Code>{code}</Code><Message>{message}</Message></Error></Errors></Response>"
            ),
        };
        (status, body)
    }
}

/// A parameter of a request to AWS.
fn parameter<'a>(request: &'a str, name: &str) -> Option<&'a str> {
    request.split([' ', '&']).find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

impl State {
    pub(super) fn owners(&self) -> [u8; 2] {
        self.addresses.each_ref().map(|address| address.owner)
    }

    pub(super) fn complete_assignments(&mut self) {
        self.complete(0);
        self.complete(1);
    }

    /// `None` closes the connection without an answer.
    fn answer(&mut self, server: u8, request: &str) -> Option<(u16, String)> {
        let api = Api::of(request);
        let assigned = api.assigned_address(request, server);
        let is_list = request.starts_with("GET /reserved_ips?") || request.contains("Filter.1.Name=");
        self.requests += 1;
        self.assignments.extend(assigned.map(|_| server));

        let failure = self.failures.get(&server).copied();
        match failure {
            Some(Failure::Unreachable) => return None,
            Some(Failure::NoList) if is_list => return Some((500, String::new())),
            Some(Failure::Expired) => return Some(api.denial(Failure::Expired, server)),
            Some(Failure::ReadOnly) if assigned.is_some() => {
                return Some(api.denial(Failure::ReadOnly, server));
            }
            Some(Failure::Refusal(status, body)) if assigned.is_some() => {
                return Some((status, body.to_owned()));
            }
            _ => {}
        }

        let Some(index) = assigned else {
            let found = if api == Api::Aws {
                self.describe(request)
            } else {
                self.read(api, request).map(|found| found.to_string())
            };
            // Among the unknown requests are all that would unassign an address.
            return Some((200, found.unwrap_or_else(|| panic!("the script has sent {request}"))));
        };

        let private = parameter(request, "PrivateIpAddress").unwrap_or(PRIMARY).to_owned();
        self.addresses[index].pending = Some(Assignment { api, server, private, was_read: false });
        if failure == Some(Failure::Late) {
            None
        } else if api == Api::Aws {
            self.complete(index);
            Some((
                200,
                "<AssociateAddressResponse><return>true</return></AssociateAddressResponse>".to_owned(),
            ))
        } else {
            Some((201, json!({"action": {"id": index}}).to_string()))
        }
    }

    /// Answers `DescribeAddresses` for one address, or for one instance.
    fn describe(&self, request: &str) -> Option<String> {
        if parameter(request, "Action")? != "DescribeAddresses" {
            return None;
        }

        let mut items = Vec::new();
        for (id, Address { owner, private, .. }) in Api::Aws.address_ids().into_iter().zip(&self.addresses) {
            let is_selected = match parameter(request, "Filter.1.Name") {
                Some("instance-id") => parameter(request, "Filter.1.Value.1")? == format!("i-{owner}"),
                Some(_) => return None,
                None => parameter(request, "AllocationId.1")? == id,
            };
            if is_selected {
                let association = match owner {
                    0 => String::new(),
                    _ => format!(
                        "<instanceId>i-{owner}</instanceId><privateIpAddress>{private}</privateIpAddress>"
                    ),
                };
                items.push(format!("<item><allocationId>{id}</allocationId>{association}</item>"));
            }
        }
        let items = items.concat();
        Some(format!(
            "<DescribeAddressesResponse><addressesSet>{items}</addressesSet></DescribeAddressesResponse>"
        ))
    }

    /// Answers a request of Hetzner or DigitalOcean that changes nothing. Each page of a list has one address.
    fn read(&mut self, api: Api, request: &str) -> Option<Value> {
        for (index, id) in api.address_ids().into_iter().enumerate() {
            let owner = Some(self.addresses[index].owner).filter(|owner| *owner > 0);
            let reserved_ip = json!({"ip": id, "droplet": owner.map(|id| json!({"id": id}))});

            let found = if request == format!("GET /floating_ips/{id}") {
                json!({"floating_ip": {"server": owner}})
            } else if request == format!("GET /reserved_ips/{id}") {
                json!({"reserved_ip": reserved_ip})
            } else if request == format!("GET /reserved_ips?per_page=200&page={}", index + 1) {
                let links = if index == 0 { json!({"pages": {"next": "?page=2"}}) } else { json!({}) };
                json!({"reserved_ips": [reserved_ip], "links": links})
            } else if request == format!("GET /floating_ips/actions/{index}") {
                json!({"action": {"status": if self.advance(index) { "success" } else { "running" }}})
            } else if request == format!("GET /reserved_ips/{id}/actions/{index}") {
                json!({"action": {"status": if self.advance(index) { "completed" } else { "in-progress" }}})
            } else {
                continue;
            };
            return Some(found);
        }
        None
    }

    /// Returns whether the action of this address has ended.
    fn advance(&mut self, index: usize) -> bool {
        match &mut self.addresses[index].pending {
            Some(assignment) if !assignment.was_read => assignment.was_read = true,
            _ => self.complete(index),
        }
        self.addresses[index].pending.is_none()
    }

    fn complete(&mut self, index: usize) {
        let Some(Assignment { api, server, private, .. }) = self.addresses[index].pending.take() else {
            return;
        };

        let other = &mut self.addresses[1 - index];
        let is_in_the_way = match api {
            Api::Hetzner => false,
            Api::DigitalOcean => other.owner == server,
            Api::Aws => other.owner == server && other.private == private,
        };
        if is_in_the_way {
            other.owner = 0;
        }
        self.addresses[index] = Address { owner: server, private, pending: None };
    }
}
