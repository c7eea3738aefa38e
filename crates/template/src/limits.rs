//! Bounds, each with its reason.

/// Depth of lists and maps that are written out or put into each other. The work is recursive, and the stack is small.
pub(crate) const DEPTH: usize = 48;

/// Items of a list that one step makes. The engine has the same bound for `range`.
pub(crate) const ITEMS: usize = 100_000;

/// Width of padding and indentation.
pub(crate) const WIDTH: usize = 1000;

/// Width and precision in a format. The standard library panics at a precision beyond 16 bits.
pub(crate) const FORMAT_WIDTH: usize = 60_000;

/// Compiled expressions that one run keeps. A loop over members uses the same few again and again.
pub(crate) const EXPRESSIONS: usize = 32;

/// Different warnings of one run.
pub(crate) const WARNINGS: usize = 20;

/// Characters of a value or an expression in a message.
pub(crate) const QUOTED: usize = 100;

/// Tokens of one expression without a comma between them. The engine compiles a chain of operators or filters recursively.
pub(crate) const CHAIN: usize = 1000;

/// `elif` branches that are open at once: one for each host of a large cluster. The engine nests each in the one before, at up to
/// 1 KiB of stack.
pub(crate) const BRANCHES: usize = 5000;

/// Bytes that a run prints, including those that macros and blocks capture. A generated file cannot be larger.
pub(crate) const OUTPUT: usize = 64 << 20;

/// Bytes of the texts, lists and dictionaries that a run holds at one time. Five thousand members as YAML need a fifth.
pub(crate) const MEMORY: usize = 128 << 20;

/// Bytes of literal text between two statements that are not counted as output while a run lasts: the steps bound them.
pub(crate) const UNCOUNTED_TEXT: usize = 16;

/// Work of operators and filters that a run may do for each of its steps. The unit is the copying of one byte. With five
/// million steps, five thousand members can be collected one by one with `~`, `+` or `combine`.
pub(crate) const WORK_PER_STEP: u64 = 512;

/// Work of searching or converting one byte.
pub(crate) const SCAN: usize = 16;

/// Work of copying or comparing one item of a list.
pub(crate) const COPY: usize = 64;

/// Work of looking into one value, or of one call of a filter.
pub(crate) const VISIT: usize = 256;

/// Names of lists that are recorded as read, and the length of each. A template that exceeds either counts as reading all lists.
pub(crate) const READ_NAMES: usize = 1000;
pub(crate) const READ_NAME_LENGTH: usize = 256;

/// Calls of one cached function with different arguments. Each may visit all instances of the cluster.
pub(crate) const CALLS: usize = 16;
