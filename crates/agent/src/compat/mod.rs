//! What only programs written against earlier releases use.

mod driving;
pub(crate) mod paths;
mod services;
