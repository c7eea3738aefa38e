//! Whose conventions the command line follows. The name of the binary decides.

/// The program that the user has called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Persona {
    /// Requested help goes to standard output, errors about flags are short, and Serf's commands accept a few more spellings.
    Villein,
    /// Scripts written for Serf get its quirks too (cli.md 1.1).
    Serf,
}

impl Persona {
    /// The persona of a binary with this file name.
    pub(crate) fn of(name: &str) -> Persona {
        if name == "serf" { Persona::Serf } else { Persona::Villein }
    }
}
