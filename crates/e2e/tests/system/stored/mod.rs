//! The files that earlier releases have stored, opened by this build. No test here runs the binary of a release.

mod recordings;
pub(crate) mod release_0_1;
mod release_0_10;
mod release_0_2;
mod release_0_3;
mod release_0_4;
mod release_0_5;
mod release_0_6;
mod release_0_7;
mod release_0_8;
pub(crate) mod release_0_9;
pub(crate) mod since_0_8;
mod voters;
