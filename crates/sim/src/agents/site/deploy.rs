//! `villein exec deploy` on the web servers, with the production dispatcher, and the script that it runs.

use std::collections::BTreeMap;

use super::children::{ChildKey, Job};
use super::clients::{HANDSHAKE, decode};
use super::machine::DEPLOY;
use super::{Event, SiteWorld};
use crate::agents::plan::{Operation, Scope, Service, Step, name};
use crate::agents::planted::Fault;
use crate::network::HostId;
use villein_agent::client::exec::{Action, Dispatcher, Input, Pace, Targets};
use villein_core::time::{Duration, Instant};
use villein_model::io::ChildStatus;
use villein_model::service::host_of;
use villein_rpc::request::{Exec, Stop};
use villein_rpc::response::{ExecEnd, ExecRecord};
use villein_rpc::{Record, Request, Response, Session, Text};

/// Time for which a script that drains first has its service down.
const RESTART: Duration = Duration::from_secs(2);

/// A run of `exec`.
pub(in crate::agents) struct Deployment {
    host: HostId,
    conn: u64,
    session: Session,
    dispatcher: Dispatcher,
    /// Hosts by the number of their request.
    runs: BTreeMap<u64, Text>,
    /// Number of the request for the members.
    listing: u64,
    tick: Option<Instant>,
}

impl SiteWorld<'_> {
    /// Begins a deployment, unless another one, or a script of another one, still runs: `-keep` knows nothing of those.
    pub(in crate::agents) fn deploy(&mut self, host: HostId, pace: &Pace) {
        if self.env.deployment.is_some() || self.hosts.iter().any(|host| host.is_deploying()) {
            return;
        }
        let service = Text::from(Service::Web.name());
        let members = self.hosts[host.index()].agent.members();
        let members: Vec<_> = members.iter().filter_map(|member| host_of(member, &service)).collect();
        let Ok(dispatcher) =
            Dispatcher::new(Targets::new(members.clone(), false, vec![service]), pace, &members, self.now)
        else {
            return;
        };
        let Some((conn, session)) = self.connect(host) else { return };
        self.env.truth.deployment =
            (members.iter().map(|member| member.name.to_string()).collect(), pace.keep);
        self.env.deployment = Some(Deployment {
            host,
            conn,
            session,
            dispatcher,
            runs: BTreeMap::new(),
            listing: 0,
            tick: None,
        });
        self.dispatch(Input::Tick);
    }

    /// Types Ctrl-C.
    pub(in crate::agents) fn interrupt_deployment(&mut self) {
        self.dispatch(Input::Interrupt);
    }

    pub(super) fn on_exec_tick(&mut self, conn: u64) {
        let own = self.env.deployment.as_mut().filter(|deployment| deployment.conn == conn);
        if own.and_then(|deployment| deployment.tick.take_if(|tick| *tick <= self.now)).is_some() {
            self.dispatch(Input::Tick);
        }
    }

    pub(super) fn disconnect_exec(&mut self, host: HostId, is_broken: impl Fn(u64) -> bool) {
        if self
            .env
            .deployment
            .as_ref()
            .is_some_and(|deployment| deployment.host == host && is_broken(deployment.conn))
        {
            self.dispatch(Input::Disconnected);
        }
    }

    pub(super) fn on_exec_bytes(&mut self, conn: u64, mut bytes: &[u8]) {
        let forgets_lost = self.has(Fault::LostRunIsOver);
        while let Some(deployment) = self.env.deployment.as_mut().filter(|deployment| deployment.conn == conn)
        {
            deployment.session.push(std::mem::take(&mut bytes));
            let Some((seq, response)) = deployment.session.response().expect("the agent speaks RPC") else {
                return;
            };
            let input = match (response, deployment.runs.get(&seq).cloned()) {
                (Response::Answer(_), _) if seq == deployment.listing && seq != HANDSHAKE => {
                    Input::Members(decode(deployment.session.body().expect("the list has a body")))
                }
                (Response::Answer(why), Some(node)) if !why.is_empty() => {
                    Input::Ended(node, ExecEnd::Refused(why))
                }
                (Response::Record(Record::Exec(ExecRecord::Ended(end))), Some(node)) => {
                    Input::Ended(node, if forgets_lost { ExecEnd::Exited(0) } else { end })
                }
                _ => continue,
            };
            self.dispatch(input);
        }
    }

    fn dispatch(&mut self, input: Input) {
        let Some(mut deployment) = self.env.deployment.take() else { return };
        let Deployment { host, conn, .. } = deployment;
        let mut actions = Vec::new();
        deployment.dispatcher.handle(self.now, input, &mut actions);
        for action in actions {
            let session = &mut deployment.session;
            match action {
                Action::ListMembers => {
                    deployment.listing = self.send_request(host, conn, session, &Request::Members);
                }
                Action::Run(node) => {
                    let exec = Exec { node: node.clone(), command: vec![DEPLOY.into()], ..Exec::default() };
                    deployment
                        .runs
                        .insert(self.send_request(host, conn, session, &Request::Exec(exec)), node);
                }
                Action::Stop(node) => {
                    let (&stop, _) = deployment
                        .runs
                        .iter()
                        .find(|(_, running)| **running == node)
                        .expect("it was started");
                    self.send_request(host, conn, session, &Request::Stop(Stop { stop }));
                }
                Action::Wait(why) => self.trace(host, format_args!("EXEC {why}")),
                Action::Report(result) => {
                    self.trace(host, format_args!("EXEC {result:?}"));
                    self.count(format!(
                        "exec {}",
                        if result.end == ExecEnd::Exited(0) { "succeeded" } else { "failed or lost" }
                    ));
                }
            }
        }
        let Some(deadline) = deployment.dispatcher.deadline() else { return self.hang_up_client(host, conn) };
        if deployment.tick.is_none_or(|tick| deadline < tick) {
            deployment.tick = Some(deadline);
            self.plan(deadline.since(self.now), Event::ExecTick(conn));
        }
        self.env.deployment = Some(deployment);
    }

    /// The script has started on a host.
    pub(super) fn on_deploy(&mut self, id: HostId, key: ChildKey) {
        let busy = self.hosts.iter().filter(|host| host.is_deploying()).map(|host| name(host.id)).collect();
        self.env.truth.on_deploy(&busy);
        if self.env.plan.deploy_drains {
            self.drain(id, Scope::Service(Service::Web), Some(0), Some(key));
        }
    }

    /// Goes on with a script that drains the service, restarts it, and ends the drain.
    pub(super) fn continue_script(&mut self, id: HostId, key: ChildKey, was_off: bool, has_succeeded: bool) {
        if was_off || !has_succeeded {
            return self.reap(id, key, ChildStatus::Exited((!has_succeeded).into()));
        }
        let scope = Scope::Service(Service::Web);
        self.operate(Step {
            number: 0,
            at: self.now,
            host: id,
            operation: Operation::Outage(scope, RESTART),
        });
        // With `-off`, the command waits until the check has passed.
        self.drain(id, scope, None, Some(key));
    }
}

impl super::Machine {
    pub(in crate::agents) fn is_deploying(&self) -> bool {
        self.children.values().any(|child| child.job == Job::Deploy)
    }
}
