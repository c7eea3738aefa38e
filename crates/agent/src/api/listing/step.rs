//! One step of a list: a bounded amount of work, and the bytes that it yields.
//!
//! A list consists of units, such as hosts or keys, and a step ends only between two of them.

use serde::Serialize;
use villein_model::limits::{ELEMENT_WORK, STEP_BYTES, STEP_WORK};

/// A place in a list. The bytes that follow depend on nothing else.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    /// Bytes of the list before it.
    pub(super) offset: usize,
    unit: usize,
    has_elements: bool,
}

#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) bytes: Vec<u8>,
    position: Position,
    work: usize,
    layout: Layout,
}

/// The JSON around the elements of a list.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Frame {
    /// Ends with the opening bracket.
    pub(crate) open: &'static str,
    /// Begins with the closing bracket.
    pub(crate) close: &'static str,
    pub(crate) layout: Layout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    Compact,
    /// Each element is pretty by itself, and follows the previous one on the same line.
    Adjacent,
    /// The whole document is pretty, and the elements are at this depth.
    Indented(usize),
}

impl Frame {
    pub(crate) const fn compact(open: &'static str, close: &'static str) -> Frame {
        Frame { open, close, layout: Layout::Compact }
    }

    /// An array that is the whole document.
    pub(crate) const fn array(is_pretty: bool) -> Frame {
        if is_pretty {
            Frame { open: "[", close: "]\n", layout: Layout::Indented(1) }
        } else {
            Frame::compact("[", "]")
        }
    }
}

impl Step {
    pub(super) fn new(position: Position) -> Step {
        Step { bytes: Vec::new(), position, work: 0, layout: Layout::Compact }
    }

    /// Where the next step begins.
    pub(super) fn position(&self) -> Position {
        Position { offset: self.position.offset + self.bytes.len(), ..self.position }
    }

    pub(super) fn work(&self) -> usize {
        self.work
    }

    /// Counts a look at this many elements.
    pub(crate) fn scan(&mut self, elements: usize) {
        self.work += elements;
    }

    /// Counts this many elements that are decoded, filtered or encoded.
    pub(crate) fn spend(&mut self, elements: usize) {
        self.work += elements * ELEMENT_WORK;
    }

    fn is_over(&self) -> bool {
        self.work >= STEP_WORK || self.bytes.len() >= STEP_BYTES
    }

    /// Visits the next units for work that must precede the first byte, such as sorting. The list keeps `visited`, so all its
    /// readers share that work. Returns whether it is complete.
    pub(crate) fn prepare(
        &mut self,
        visited: &mut usize,
        units: usize,
        mut visit: impl FnMut(usize, &mut Step),
    ) -> bool {
        while *visited < units && !self.is_over() {
            self.scan(1);
            visit(*visited, self);
            *visited += 1;
        }
        *visited == units
    }

    /// Encodes the next units. Returns whether the last one is done.
    pub(crate) fn encode(&mut self, units: usize, mut encode: impl FnMut(usize, &mut Step)) -> bool {
        while self.position.unit < units && !self.is_over() {
            self.scan(1);
            encode(self.position.unit, self);
            self.position.unit += 1;
        }
        self.position.unit == units
    }

    /// The same for JSON, where each unit adds any number of [elements](Step::element) or [members](Step::member).
    pub(crate) fn json(&mut self, frame: Frame, units: usize, encode: impl FnMut(usize, &mut Step)) -> bool {
        self.layout = frame.layout;
        if self.position.offset == 0 {
            self.bytes.extend_from_slice(frame.open.as_bytes());
        }
        if !self.encode(units, encode) {
            return false;
        }

        if let Layout::Indented(depth) = frame.layout
            && self.position.has_elements
        {
            self.new_line(depth - 1);
        }
        self.bytes.extend_from_slice(frame.close.as_bytes());
        true
    }

    /// Appends an element of an array.
    pub(crate) fn element(&mut self, value: &impl Serialize) {
        self.separate();
        self.value(value);
    }

    /// Appends a member of an object.
    pub(crate) fn member(&mut self, name: &str, value: &impl Serialize) {
        self.element(&name);
        self.bytes.extend_from_slice(if self.layout == Layout::Compact { b":" } else { b": " });
        self.value(value);
    }

    fn separate(&mut self) {
        if std::mem::replace(&mut self.position.has_elements, true) {
            self.bytes.push(b',');
        }
        if let Layout::Indented(depth) = self.layout {
            self.new_line(depth);
        }
    }

    fn value(&mut self, value: &impl Serialize) {
        if self.layout == Layout::Compact {
            return serde_json::to_writer(&mut self.bytes, value).expect("keys are strings");
        }
        self.indent(&serde_json::to_vec_pretty(value).expect("keys are strings"));
    }

    /// JSON escapes line breaks in strings, so each one that remains is layout.
    fn indent(&mut self, pretty: &[u8]) {
        let depth = if let Layout::Indented(depth) = self.layout { depth } else { 0 };
        for (number, line) in pretty.split(|byte| *byte == b'\n').enumerate() {
            if number > 0 {
                self.new_line(depth);
            }
            self.bytes.extend_from_slice(line);
        }
    }

    fn new_line(&mut self, depth: usize) {
        self.bytes.push(b'\n');
        self.bytes.resize(self.bytes.len() + 2 * depth, b' ');
    }
}
