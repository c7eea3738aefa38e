//! Operations that span features: `status`, `doctor`, `why`, and the barrier of `drain`.
//!
//! They read the reports of features and make the sentences for people. No feature knows of them.

pub(crate) mod doctor;
pub(crate) mod drain;
pub(crate) mod status;
pub(crate) mod why;
