//! Counts the work, memory and output of one run. The engine counts only its own steps, and a step can be of any size.
//!
//! Invariant: the counts depend only on the template and its values, never on a clock or an allocator.

use crate::arguments::{deeper, is_list, is_map};
use crate::containers::locked;
use crate::limits::{MEMORY, OUTPUT, SCAN, VISIT, WORK_PER_STEP};
use minijinja::{Error, ErrorKind, State, Value};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, OnceLock};

/// Bytes of one item of a list.
pub(crate) const SLOT: usize = 24;

/// Bytes that an allocation needs besides its contents.
const OVERHEAD: usize = 64;

/// What a template that is out of steps or work is told.
pub(crate) const TOO_LONG: &str = "exceeds the work limit for templates; avoid nested loops over long lists, \
     and build collections with append or update rather than +, union or combine";

#[derive(Debug)]
pub(crate) struct Budget {
    work_left: AtomicU64,
    output: AtomicUsize,
    /// Bytes of `texts` and of all containers that have a [`Footprint`].
    memory: Arc<AtomicUsize>,
    texts: Mutex<Texts>,
}

/// The texts that the run has made. One that has no other owner is garbage.
#[derive(Debug, Default)]
struct Texts {
    all: Vec<Arc<str>>,
    /// Memory in use at which the garbage is collected next.
    collect_at: usize,
}

/// Size of values with everything in them. What is shared counts each time, as it does when it is printed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size {
    pub(crate) values: usize,
    pub(crate) bytes: usize,
    pub(crate) depth: usize,
}

impl Size {
    /// Estimated length as a text.
    pub(crate) fn printed(self) -> usize {
        self.bytes.saturating_add(self.values.saturating_mul(8))
    }
}

impl Budget {
    pub(crate) fn new(state: &State) -> Budget {
        Budget {
            work_left: state.env().fuel().unwrap_or(u64::MAX).saturating_mul(WORK_PER_STEP).into(),
            output: 0.into(),
            memory: Arc::default(),
            texts: Mutex::default(),
        }
    }

    /// Pays for `count` operations of this price.
    pub(crate) fn work(&self, count: usize, price: usize) -> Result<(), Error> {
        let left = self.work_left.load(Relaxed).checked_sub((count as u64).saturating_mul(price as u64));
        self.work_left.store(left.unwrap_or(0), Relaxed);
        left.map(drop).ok_or_else(|| exceeded(TOO_LONG.to_owned()))
    }

    pub(crate) fn print(&self, bytes: usize) -> Result<(), Error> {
        let all = self.output.load(Relaxed).saturating_add(bytes);
        self.output.store(all, Relaxed);
        check_output(all)
    }

    /// Fails unless `count` things of this size fit into the memory. Callers ask before they allocate.
    pub(crate) fn room(&self, count: usize, bytes: usize) -> Result<(), Error> {
        let fits = || self.memory.load(Relaxed).saturating_add(count.saturating_mul(bytes)) <= MEMORY;
        if !fits() {
            self.collect()?;
        }
        fits().then_some(()).ok_or_else(|| {
            exceeded(format!(
                "exceeds the memory limit for templates ({} MiB); look for a value that is repeated, or \
                 added to itself in a loop",
                MEMORY >> 20
            ))
        })
    }

    /// Pays for a text of `count` parts of this length, before it is made.
    pub(crate) fn text(&self, count: usize, bytes: usize) -> Result<(), Error> {
        self.room(count, bytes)?;
        self.work(count, bytes)
    }

    /// Counts a text until it is dropped, if the caller is its only owner. Any other text is not new.
    pub(crate) fn hold(&self, value: &Value) -> Result<(), Error> {
        // A short text lies inside of its value.
        let is_allocated = value.as_str().is_some_and(|text| text.len() >= SLOT);
        let text = is_allocated.then(|| value.to_str()).flatten();
        let Some(text) = text.filter(|text| Arc::strong_count(text) == 2) else { return Ok(()) };
        self.memory.fetch_add(text.len() + OVERHEAD, Relaxed);
        let mut texts = locked(&self.texts);
        texts.all.push(text);
        let is_due = self.memory.load(Relaxed) > texts.collect_at;
        drop(texts);
        if is_due {
            self.collect()?;
        }
        self.room(0, 0)
    }

    /// Counts memory whose release cannot be observed, until the run ends.
    pub(crate) fn reserve(&self, count: usize, bytes: usize) -> Result<(), Error> {
        self.room(count, bytes)?;
        self.memory.fetch_add(count * bytes, Relaxed);
        Ok(())
    }

    fn collect(&self) -> Result<(), Error> {
        let mut texts = locked(&self.texts);
        self.work(texts.all.len(), SCAN)?;
        texts.all.retain(|text| {
            let is_used = Arc::strong_count(text) > 1;
            if !is_used {
                self.memory.fetch_sub(text.len() + OVERHEAD, Relaxed);
            }
            is_used
        });
        texts.collect_at = 2 * self.memory.load(Relaxed) + (1 << 20);
        Ok(())
    }

    /// Pays for a walk through these values. After it they can be printed or compared: they are finite and not too deep.
    pub(crate) fn measure<'a>(&self, values: impl IntoIterator<Item = &'a Value>) -> Result<Size, Error> {
        let mut size = Size::default();
        values.into_iter().try_for_each(|value| self.walk(value, 0, &mut size))?;
        Ok(size)
    }

    fn walk(&self, value: &Value, depth: usize, size: &mut Size) -> Result<(), Error> {
        size.values += 1;
        size.depth = size.depth.max(depth);
        let Some(object) = value.as_object() else {
            size.bytes = size.bytes.saturating_add(value.as_str().map_or(0, str::len));
            return if depth == 0 { Ok(()) } else { self.work(1, VISIT) };
        };
        self.work(1, VISIT)?;
        let mut inner = |value: Value| self.walk(&value, deeper(depth)?, size);
        if is_map(value) {
            object
                .try_iter_pairs()
                .into_iter()
                .flatten()
                .flat_map(<[Value; 2]>::from)
                .try_for_each(&mut inner)
        } else if is_list(value) {
            value.try_iter()?.try_for_each(&mut inner)
        } else {
            Ok(())
        }
    }
}

/// The memory of one list or dictionary, which is given back when it is dropped, and how deeply it is nested.
#[derive(Debug, Default)]
pub(crate) struct Footprint {
    memory: OnceLock<Arc<AtomicUsize>>,
    bytes: AtomicUsize,
    /// Levels of containers from this one down.
    height: AtomicUsize,
    /// Levels above it that methods such as `append` have made.
    pub(crate) level: AtomicUsize,
}

impl Footprint {
    pub(crate) fn is_counted(&self) -> bool {
        self.memory.get().is_some()
    }

    pub(crate) fn height(&self) -> usize {
        self.height.load(Relaxed)
    }

    /// Records the present size of the container, and the height of the highest item that it has got.
    pub(crate) fn set(&self, budget: &Budget, bytes: usize, item_height: usize) -> Result<(), Error> {
        let memory = self.memory.get_or_init(|| budget.memory.clone());
        memory.fetch_add(bytes + OVERHEAD, Relaxed);
        memory.fetch_sub(self.bytes.swap(bytes + OVERHEAD, Relaxed), Relaxed);
        self.height.fetch_max(deeper(item_height)?, Relaxed);
        budget.room(0, 0)
    }
}

impl Drop for Footprint {
    fn drop(&mut self) {
        if let Some(memory) = self.memory.get() {
            memory.fetch_sub(self.bytes.load(Relaxed), Relaxed);
        }
    }
}

pub(crate) fn check_output(bytes: usize) -> Result<(), Error> {
    (bytes <= OUTPUT).then_some(()).ok_or_else(|| {
        exceeded(format!(
            "exceeds the output limit for templates ({} MiB); look for a loop or macro that repeats too often",
            OUTPUT >> 20
        ))
    })
}

fn exceeded(why: String) -> Error {
    Error::new(ErrorKind::OutOfFuel, why)
}
