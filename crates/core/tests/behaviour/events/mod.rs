//! User events: delivery, order and size.

mod backpressure;
mod bursts;
mod delivery;
mod large_events;
mod ordering;
mod queue_overflow;
mod replay;
