//! What operators see.

mod alerts;
