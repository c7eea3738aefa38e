//! State that filters share while a template is filled in once.

use crate::arguments::invalid;
use crate::budget::Budget;
use crate::containers::locked;
use crate::filters::Words;
use crate::limits::{COPY, EXPRESSIONS, SCAN, WARNINGS};
use crate::values::Values;
use minijinja::value::Object;
use minijinja::{Error, State};
use regex::{Regex, RegexBuilder};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};

/// Sizes of a compiled regular expression, in bytes, between which its cost is told apart. The last is the library's limit.
const EXPRESSION_SIZES: [usize; 4] = [8 << 10, 96 << 10, 1 << 20, 10 << 20];

#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) budget: Budget,
    /// Set once the template has looked a key up.
    pub(crate) values: OnceLock<Arc<Values>>,
    remarks: Mutex<BTreeSet<String>>,
    expressions: Mutex<BTreeMap<String, Arc<Regex>>>,
    pub(crate) words: Mutex<Words>,
}

impl Object for Run {}

impl Run {
    pub(crate) fn of(state: &State) -> Arc<Run> {
        state.get_or_set_temp_object("run", || Run {
            budget: Budget::new(state),
            values: OnceLock::new(),
            remarks: Mutex::default(),
            expressions: Mutex::default(),
            words: Mutex::default(),
        })
    }

    pub(crate) fn warn(&self, text: String) {
        let mut remarks = locked(&self.remarks);
        if remarks.len() < WARNINGS {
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
        // The expressions that are kept are few, so only the others are paid for.
        let is_kept = known.len() < EXPRESSIONS;
        self.budget.work(pattern.len(), 8 * COPY)?;
        let mut compiled = Err(regex::Error::CompiledTooBig(0));
        for size in &EXPRESSION_SIZES[if is_kept { 3 } else { 0 }..] {
            if matches!(compiled, Err(regex::Error::CompiledTooBig(_))) {
                self.budget.work(if is_kept { 0 } else { *size }, SCAN)?;
                compiled = RegexBuilder::new(&pattern).size_limit(*size).build();
            }
        }
        let regex = Arc::new(compiled.map_err(|error| {
            let why = error.to_string();
            let why = why.lines().last().unwrap_or_default().trim_start_matches("error: ");
            invalid(format!("cannot be matched with '{pattern}': {why}"))
        })?);
        if is_kept {
            known.insert(pattern, regex.clone());
        }
        Ok(regex)
    }
}
