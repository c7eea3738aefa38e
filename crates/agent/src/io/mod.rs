//! Inputs and actions of an agent.
//!
//! They resemble those of the core: an [`Input`] is one thing that happened, with all its bytes; the [`Outbox`] holds
//! the actions to perform, in order. The agent has no other connection with the outside, so a recording of its inputs
//! is enough to replay it. The values that they carry are in [`villein_model::io`].

mod action;
mod input;
pub(crate) mod outbox;
pub mod render;

pub use self::action::{Action, Overwrite, SyncTarget, Tail};
pub use self::input::Input;
pub use self::outbox::Outbox;

#[cfg(test)]
mod tests {
    use super::*;
    use villein_model::io::{ConfigFile, SaveId};

    #[test]
    fn debug_output_hides_file_contents() {
        let mut out = Outbox::new();
        out.save(SaveId(1), "keys.json".into(), b"sekret");
        let file = ConfigFile { path: "c.json".to_owned(), bytes: b"sekret".to_vec() };
        let shown = format!("{out:?} {:?}", Input::ConfigRead(Ok(vec![file].into())));
        let wanted = "[Save { id: SaveId(1), path: \"keys.json\", bytes: 6 bytes }] \
                      ConfigRead(Ok([ConfigFile { path: \"c.json\", bytes: 6 bytes }]))";
        assert_eq!(shown, wanted);
    }
}
