//! Records of commands that run on other hosts. Serf agents do not support them.

use crate::encode::record;
use crate::text::Text;

/// A record of a command that runs on another host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecRecord {
    /// A part of the output.
    Output {
        /// Whether the command wrote it to standard error.
        is_error: bool,
        /// Number of bytes omitted before this part, because the output was too long.
        skipped: u64,
        /// The bytes.
        bytes: Vec<u8>,
    },
    /// The command has ended; nothing more comes.
    Ended(ExecEnd),
}

/// Outcome of a remote command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecEnd {
    /// It exited with this status.
    Exited(i32),
    /// This signal killed it.
    Signaled(i32),
    /// It was not run, for this reason.
    Refused(Text),
    /// Its outcome is unknown, for this reason. It may still be running.
    Lost(Text),
}

impl ExecRecord {
    /// Appends the record.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let end = match self {
            ExecRecord::Output { is_error, skipped, bytes } => {
                return record!(out, {
                    "Bytes" => &bytes[..],
                    "Exec" => if *is_error { "stderr" } else { "stdout" },
                    "Skipped" => *skipped,
                });
            }
            ExecRecord::Ended(end) => end,
        };
        let (how, status, why) = match end {
            ExecEnd::Exited(status) => ("exited", *status, &[][..]),
            ExecEnd::Signaled(signal) => ("signaled", *signal, &[][..]),
            ExecEnd::Refused(why) => ("refused", 0, why.as_bytes()),
            ExecEnd::Lost(why) => ("lost", 0, why.as_bytes()),
        };
        record!(out, { "Bytes" => why, "Exec" => how, "Status" => status });
    }

    /// Makes a record of the values of its fields. A kind that this release does not know counts as a lost answer.
    pub(crate) fn read(kind: &[u8], bytes: Vec<u8>, skipped: u64, status: i32) -> ExecRecord {
        ExecRecord::Ended(match kind {
            b"stdout" | b"stderr" => {
                return ExecRecord::Output { is_error: kind == b"stderr", skipped, bytes };
            }
            b"exited" => ExecEnd::Exited(status),
            b"signaled" => ExecEnd::Signaled(status),
            b"refused" => ExecEnd::Refused(bytes.into()),
            _ => ExecEnd::Lost(bytes.into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::Record;

    #[test]
    fn exec_records_round_trip() {
        let output = |is_error| ExecRecord::Output { is_error, skipped: 7, bytes: b"a\xff".to_vec() };
        let ends = [
            ExecEnd::Exited(-1),
            ExecEnd::Signaled(9),
            ExecEnd::Refused("no".into()),
            ExecEnd::Lost("gone".into()),
        ];
        for record in [output(false), output(true)].into_iter().chain(ends.map(ExecRecord::Ended)) {
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            assert_eq!(Record::decode(&bytes).expect("it is a record"), Record::Exec(record));
        }
    }
}
