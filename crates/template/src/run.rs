//! State that filters share while a template is filled in once.

use crate::arguments::invalid;
use crate::containers::locked;
use crate::limits::{EXPRESSIONS, REMARKS};
use minijinja::value::Object;
use minijinja::{Error, State};
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

#[derive(Debug, Default)]
pub(crate) struct Run {
    remarks: Mutex<BTreeSet<String>>,
    expressions: Mutex<BTreeMap<String, Arc<Regex>>>,
}

impl Object for Run {}

impl Run {
    pub(crate) fn of(state: &State) -> Arc<Run> {
        state.get_or_set_temp_object("run", Run::default)
    }

    pub(crate) fn remark(&self, text: String) {
        let mut remarks = locked(&self.remarks);
        if remarks.len() < REMARKS {
            remarks.insert(text);
        }
    }

    pub(crate) fn remarks(&self) -> Vec<String> {
        locked(&self.remarks).iter().cloned().collect()
    }

    /// Compiles a regular expression, unless this run has done so before.
    pub(crate) fn expression(&self, pattern: String) -> Result<Arc<Regex>, Error> {
        let mut known = locked(&self.expressions);
        if let Some(regex) = known.get(&pattern) {
            return Ok(regex.clone());
        }
        let regex = Arc::new(Regex::new(&pattern).map_err(|error| {
            let why = error.to_string();
            let why = why.lines().last().unwrap_or_default().trim_start_matches("error: ");
            invalid(format!("cannot be matched with '{pattern}': {why}"))
        })?);
        if known.len() < EXPRESSIONS {
            known.insert(pattern, regex.clone());
        }
        Ok(regex)
    }
}
