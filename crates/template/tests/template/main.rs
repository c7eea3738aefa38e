//! Templates, through the public interface.

mod ansible;
#[path = "../ansible/cases.rs"]
mod cases;
mod limits;
#[path = "../support/members.rs"]
mod members;
mod syntax;
