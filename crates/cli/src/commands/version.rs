//! `version`: prints two lines, without an agent.

use std::io::Write;

use villein_client::Outcome;

/// Prints the release, and the protocol versions with the text of the reference program.
pub(crate) fn run(out: &mut impl Write) -> Outcome {
    writeln!(out, "{}\nAgent Protocol: 5 (Understands back to: 2)", env!("CARGO_PKG_VERSION"))?;
    Ok(())
}
