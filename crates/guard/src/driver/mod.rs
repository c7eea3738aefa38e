//! The processes of a guard: they perform the machine's actions, and turn what happens on the host into its inputs.

mod children;
mod events;
pub mod front;
pub mod guard;
pub mod hold_address;
mod link;
mod network;
mod shared_lease;
mod signals;
mod state_file;
mod stderr;
mod token_file;
