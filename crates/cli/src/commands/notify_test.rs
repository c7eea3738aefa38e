//! `notify-test`: has the agent run its handlers of `problem` with a test message.

use super::waiting::Reminder;
use crate::args::NotifyTestArgs;
use std::io::Write;
use villein_client::{Outcome, connect_without_secrets, failed};
use villein_rpc::Request;

pub(crate) fn run(args: &NotifyTestArgs, out: &mut impl Write) -> Outcome {
    let mut client = connect_without_secrets(&args.rpc)?;
    let _reminder = Reminder::new(|| Some("Waiting for the handlers to exit.".to_owned()));
    client.perform(&Request::NotifyTest).map_err(failed("Error sending the test"))?;
    Ok(writeln!(out, "This host's handlers of 'problem' have accepted a test message.")?)
}
