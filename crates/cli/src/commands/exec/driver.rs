//! Drives the dispatcher of `exec` over a connection to the agent, and collects the output of each host.

use std::collections::{BTreeMap, VecDeque};
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use villein_agent::client::exec::{Action, Dispatcher, HostResult, Input};
use villein_client::{Failure, Outcome, failed, warn};
use villein_core::time::Instant;
use villein_rpc::request::{Exec, ExecProof};
use villein_rpc::response::{ExecEnd, ExecRecord};
use villein_rpc::{Client, Record, Request, Text};

use super::results::{Printed, Printer};
use super::signer::{Event, Signer};
use super::ssh_agent;

/// Longest wait for a record while ssh-agent signs, because a finished signature does not end that wait.
const SIGNATURE_POLL: Duration = Duration::from_millis(5);

pub(super) struct Driver {
    pub(super) dispatcher: Dispatcher,
    pub(super) printer: Printer,
    /// Whether any host has run the command.
    pub(super) has_run: bool,
    client: Client,
    request: Exec,
    signer: Option<Signer>,
    /// The time of the dispatcher counts from here.
    origin: std::time::Instant,
    /// Hosts on which the command runs, with their output, by the `Seq` of their records.
    runs: BTreeMap<u64, (Text, Printed)>,
    actions: VecDeque<Action>,
}

impl Driver {
    pub(super) fn new(
        dispatcher: Dispatcher,
        printer: Printer,
        client: Client,
        request: Exec,
        signer: Option<Signer>,
    ) -> Driver {
        let (origin, runs, actions) = (std::time::Instant::now(), BTreeMap::new(), VecDeque::new());
        Driver { dispatcher, printer, has_run: false, client, request, signer, origin, runs, actions }
    }

    /// Runs until the dispatcher is done. After an error, the hosts that may run the command are reported as lost.
    pub(super) fn run(&mut self, interrupted: &AtomicBool, out: &mut impl Write) -> Outcome {
        let result = self.run_connected(interrupted, out);
        if result.is_err() && !(self.runs.is_empty() && self.printer.is_idle()) {
            self.handle(Input::Disconnected);
            while let Some(action) = self.actions.pop_front() {
                if let Action::Report(result) = action {
                    self.report(result, out)?;
                }
            }
        }
        result
    }

    fn run_connected(&mut self, interrupted: &AtomicBool, out: &mut impl Write) -> Outcome {
        let mut input = Input::Tick;
        loop {
            // The agent may have taken long to answer, and no host must start after Ctrl-C.
            if interrupted.swap(false, Ordering::Relaxed) {
                self.handle(Input::Interrupt);
            }
            self.handle(input);
            if let Some(answer) = self.perform(out)? {
                input = answer;
                continue;
            }
            let Some(deadline) = self.dispatcher.deadline() else { return Ok(()) };
            self.printer.progress(self.dispatcher.running(), self.dispatcher.is_interrupted());
            input = self.receive(deadline)?;
        }
    }

    fn now(&self) -> Instant {
        Instant::ORIGIN + self.origin.elapsed()
    }

    fn handle(&mut self, input: Input) {
        let mut actions = Vec::new();
        self.dispatcher.handle(self.now(), input, &mut actions);
        self.actions.extend(actions);
    }

    /// Performs the actions, and returns the member list if one has asked for it.
    fn perform(&mut self, out: &mut impl Write) -> Result<Option<Input>, Failure> {
        let mut answer = None;
        while let Some(action) = self.actions.pop_front() {
            match action {
                Action::ListMembers => {
                    let listing = super::list_hosts(&mut self.client, &self.dispatcher.targets().services);
                    answer =
                        Some(Input::Members(listing.map_err(failed("Error retrieving members"))?.members));
                }
                Action::Run(node) => {
                    let request = Exec { node: node.clone(), ..self.request.clone() };
                    let kind = if self.signer.is_some() { Request::ExecSigned } else { Request::Exec };
                    let seq =
                        self.client.subscribe(&kind(request)).map_err(failed("Error running the command"))?;
                    if let Some(signer) = &mut self.signer {
                        signer.expect(seq, node.clone());
                    }
                    self.runs.insert(seq, (node, Printed::default()));
                }
                Action::Stop(node) => {
                    if let Some(seq) = self.seq_of(&node) {
                        self.cancel_signature(seq);
                        self.client.end_exec(seq).map_err(failed("Error stopping the command"))?;
                    }
                }
                Action::Wait(why) => {
                    self.printer.clear();
                    warn(&format!("{why}."));
                }
                Action::Report(result) => self.report(result, out)?,
            }
        }
        Ok(answer)
    }

    fn cancel_signature(&mut self, seq: u64) {
        if let Some(signer) = &mut self.signer {
            signer.cancel(seq);
        }
    }

    fn on_signer(&mut self, event: Event) -> Result<Input, Failure> {
        match event {
            Event::Signed { seq, proof } => {
                let request = Request::ExecProof(ExecProof { exec: seq, proof });
                let () = self.client.call(&request).map_err(failed("Error sending the signature"))?;
            }
            Event::Abandoned(seq) => {
                self.client.end_exec(seq).map_err(failed("Error stopping the command"))?;
            }
            Event::Slow => {
                self.printer.clear();
                warn(&format!(
                    "Waiting for ssh-agent, which may need your confirmation. Each host waits {} s for its own signature.",
                    ssh_agent::TIMEOUT.as_secs()
                ));
            }
            Event::Failed(error) => {
                self.printer.clear();
                warn(&error.message());
                return Ok(Input::SigningFailed);
            }
        }
        Ok(Input::Tick)
    }

    fn seq_of(&self, node: &Text) -> Option<u64> {
        self.runs.iter().find(|(_, (running, _))| running == node).map(|(seq, _)| *seq)
    }

    fn report(&mut self, result: HostResult, out: &mut impl Write) -> Outcome {
        let HostResult { node, end, timed_out, took } = result;
        let seq = self.seq_of(&node).inspect(|seq| self.cancel_signature(*seq));
        let (_, printed) = seq.and_then(|seq| self.runs.remove(&seq)).unwrap_or_default();
        self.has_run |= matches!(end, ExecEnd::Exited(_) | ExecEnd::Signaled(_));
        Ok(self.printer.add(node, (end, timed_out), printed, took, out)?)
    }

    /// Waits for the next record or signature, or for the deadline.
    fn receive(&mut self, deadline: Instant) -> Result<Input, Failure> {
        if let Some(event) = self.signer.as_mut().and_then(Signer::poll) {
            return self.on_signer(event);
        }

        let mut time = deadline.since(self.now());
        if self.signer.as_ref().is_some_and(Signer::is_busy) {
            time = time.min(SIGNATURE_POLL);
        }
        if time.is_zero() || !self.client.wait(time).map_err(failed("Error waiting for results"))? {
            return Ok(Input::Tick);
        }
        let (seq, record) = self.client.next_record().map_err(failed("Error waiting for results"))?;
        if let (Record::Log(nonce), Some(signer)) = (&record, &mut self.signer) {
            signer.on_nonce(seq, nonce);
        }
        let (Record::Exec(record), Some((node, printed))) = (record, self.runs.get_mut(&seq)) else {
            return Ok(Input::Tick);
        };
        Ok(match record {
            ExecRecord::Output { is_error, skipped, bytes } => {
                printed.push(is_error, skipped, &bytes);
                Input::Tick
            }
            ExecRecord::Ended(end) => Input::Ended(node.clone(), end),
        })
    }
}
