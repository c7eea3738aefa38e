//! Bounds, each with its reason.

/// Depth of lists and maps that are written out or put into each other. The work is recursive, and the stack is small.
pub(crate) const DEPTH: usize = 48;

/// Items of a list that one step makes. The engine has the same bound for `range`.
pub(crate) const ITEMS: usize = 100_000;

/// Width of padding and indentation.
pub(crate) const WIDTH: usize = 1000;

/// Compiled expressions that one run keeps. A loop over members uses the same few again and again.
pub(crate) const EXPRESSIONS: usize = 32;

/// Different remarks of one run.
pub(crate) const REMARKS: usize = 20;

/// Characters of a value or an expression in a message.
pub(crate) const QUOTED: usize = 100;
