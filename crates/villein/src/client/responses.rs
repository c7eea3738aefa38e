//! The responses to the program's queries that it has not read yet. Each member sends at most one.

use super::Id;
use super::io::Io;
use crate::error::Error;
use crate::query::Response;
use std::collections::{BTreeMap, VecDeque};
use villein_rpc::response::{QueryAnswer, QueryRecord};

#[derive(Debug, Default)]
pub(crate) struct Responses(BTreeMap<Id, Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    items: VecDeque<Result<Response, Error>>,
    is_over: bool,
}

impl Responses {
    pub(super) fn begin(&mut self, id: Id) {
        self.0.insert(id, Waiting::default());
    }

    pub(super) fn forget(&mut self, id: Id) {
        self.0.remove(&id);
    }

    pub(crate) fn next(&mut self, id: Id) -> Option<Result<Response, Error>> {
        self.0.get_mut(&id)?.items.pop_front()
    }

    pub(crate) fn is_over(&self, id: Id) -> bool {
        self.0.get(&id).is_none_or(|waiting| waiting.is_over)
    }

    /// `seq` is the number of the query's request.
    pub(super) fn on_record(&mut self, (id, seq): (Id, u64), record: QueryRecord, io: &mut Io) {
        match (record, self.0.get_mut(&id)) {
            (QueryRecord::Done, _) => {
                io.purposes.remove(&seq);
                self.end(id, None, io);
            }
            (QueryRecord::Answer(QueryAnswer::Response { from, payload, is_cut }), Some(waiting)) => {
                waiting.items.push_back(Ok(Response {
                    from: from.to_string(),
                    payload: payload.unwrap_or_default(),
                    is_truncated: is_cut,
                }));
                io.wake(id);
            }
            (QueryRecord::Answer(_), _) => {}
        }
    }

    pub(super) fn end(&mut self, id: Id, error: Option<Error>, io: &mut Io) {
        if let Some(waiting) = self.0.get_mut(&id) {
            waiting.items.extend(error.map(Err));
            waiting.is_over = true;
            io.wake(id);
        }
    }
}
