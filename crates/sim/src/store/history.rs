//! What clients of the store have asked and seen, and a model of two keys with locks to compare it with.
//!
//! The verdict is that of a published checker, which sees only requests and responses. Tests of real agents use it too.

use std::collections::BTreeSet;

use todc_utils::WGLChecker;
use todc_utils::linearizability::history::{Action, History as Actions};
use todc_utils::specifications::Specification;

/// A key: its value, and the session that holds it. Values are never reused, so equal cells have equal indexes.
pub type Cell = Option<(u64, Option<u128>)>;

/// One operation of a transaction, on key 0 or 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Stores a value.
    Set(usize, u64),
    /// Stores a value, and acquires or releases the lock.
    Lock(usize, u64, u128),
    /// See `Lock`.
    Unlock(usize, u64, u128),
    /// Deletes the key.
    Delete(usize),
    /// Deletes the key, and fails if it exists and is not this.
    DeleteIf(usize, Cell),
    /// Fails unless the key exists.
    Exists(usize),
    /// Fails unless this session holds the key.
    Held(usize, u128),
    /// Fails unless the key is this. A read is a transaction of these that has succeeded.
    Expect(usize, Cell),
    /// Ends a session, which releases its keys.
    Destroy(u128),
}

/// Calls and returns in the order of real time.
#[derive(Debug, Default)]
pub struct History {
    /// The number of each operation, once for its call and once for its return.
    events: Vec<usize>,
    operations: Vec<Operation>,
}

#[derive(Clone, Debug)]
struct Operation {
    steps: Vec<Step>,
    /// `None` while that is unknown.
    has_succeeded: Option<bool>,
}

impl History {
    /// Records a call, and returns its number. A read has no steps yet. One that never returns may take effect at any time.
    pub fn call(&mut self, steps: Vec<Step>) -> usize {
        self.events.push(self.operations.len());
        self.operations.push(Operation { steps, has_succeeded: None });
        self.operations.len() - 1
    }

    /// A write has been applied, or one of its conditions has failed.
    pub fn written(&mut self, number: usize, has_succeeded: bool) {
        self.events.push(number);
        self.operations[number].has_succeeded = Some(has_succeeded);
    }

    /// A read has found these keys.
    pub fn read(&mut self, number: usize, cells: impl IntoIterator<Item = (usize, Cell)>) {
        self.operations[number].steps =
            cells.into_iter().map(|(key, cell)| Step::Expect(key, cell)).collect();
        self.written(number, true);
    }

    /// The store has promised that an operation takes no effect.
    pub fn refused(&mut self, number: usize) {
        self.read(number, []);
    }

    /// Whether further calls should go to other keys. The search is exponential in the calls that overlap, above all in writes.
    pub fn is_full(&self) -> bool {
        let open = self.operations.iter().filter(|one| one.has_succeeded.is_none());
        self.operations.len() >= 40
            || open.clone().count() >= 18
            || open.filter(|one| !one.steps.is_empty()).count() >= 6
    }

    /// Whether the operations can have taken effect one at a time, each between its call and its return.
    pub fn is_linearizable(&self) -> bool {
        let open =
            (0..self.operations.len()).filter(|number| self.operations[*number].has_succeeded.is_none());
        let (events, mut called) = (self.events.iter().copied().chain(open), BTreeSet::new());
        let action = |number: usize| {
            let kind = if called.insert(number) { Action::Call } else { Action::Response };
            (number, kind(self.operations[number].clone()))
        };
        let actions: Vec<_> =
            events.filter(|number| !self.operations[*number].steps.is_empty()).map(action).collect();
        actions.is_empty() || WGLChecker::<Model>::is_linearizable(Actions::from_actions(actions))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Model {
    cells: [Cell; 2],
    ended: BTreeSet<u128>,
}

impl Model {
    fn step(mut self, step: &Step) -> Option<Model> {
        let holder = |key: usize| self.cells[key].and_then(|(_, holder)| holder);
        match *step {
            Step::Set(key, value) => self.cells[key] = Some((value, holder(key))),
            Step::Lock(key, value, id) if !self.ended.contains(&id) && holder(key).unwrap_or(id) == id => {
                self.cells[key] = Some((value, Some(id)));
            }
            Step::Unlock(key, value, id) if holder(key) == Some(id) => self.cells[key] = Some((value, None)),
            Step::Delete(key) => self.cells[key] = None,
            Step::DeleteIf(key, cell) if [None, cell].contains(&self.cells[key]) => self.cells[key] = None,
            Step::Exists(key) if self.cells[key].is_some() => {}
            Step::Held(key, id) if holder(key) == Some(id) => {}
            Step::Expect(key, cell) if self.cells[key] == cell => {}
            Step::Destroy(id) => {
                self.ended.insert(id);
                for (_, holder) in self.cells.iter_mut().flatten() {
                    holder.take_if(|holder| *holder == id);
                }
            }
            _ => return None,
        }
        Some(self)
    }
}

impl Specification for Model {
    type State = Model;
    type Operation = Operation;

    fn init() -> Model {
        Model::default()
    }

    fn apply(operation: &Operation, before: &Model) -> (bool, Model) {
        let after = operation.steps.iter().try_fold(before.clone(), Model::step);
        let fits = operation.has_succeeded.is_none_or(|has_succeeded| has_succeeded == after.is_some());
        (fits, after.unwrap_or_else(|| before.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_is_seen_from_one_moment_on() {
        let new = Some((1, None));
        for (has_succeeded, reads, expected) in [
            (Some(true), [new, new], true),
            (Some(true), [None, new], false),
            (None, [None, new], true),
            (None, [None, None], true),
            (None, [new, None], false),
            (Some(false), [None, None], false),
        ] {
            let mut history = History::default();
            let write = history.call(vec![Step::Expect(0, None), Step::Set(0, 1)]);
            if let Some(has_succeeded) = has_succeeded {
                history.written(write, has_succeeded);
            }
            for cell in reads {
                let read = history.call(Vec::new());
                history.read(read, [(0, cell)]);
            }
            assert_eq!(history.is_linearizable(), expected, "{history:?}");
        }
    }
}
