//! Removes join tokens from the settings in which they do not belong, before anything logs, resolves or gossips them.
//!
//! Invariant: secret settings, and commands that only pass a token on, keep their values.

use super::decoder::Problem;
use super::entry::handler::HandlerSpec;
use super::lint::{Flaw, Kind, walk};
use super::raw::{File, Slot};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use villein_core::text::Text;
use villein_model::join_token::JoinToken;

impl File {
    /// Replaces each misplaced join token by [`JoinToken::HIDDEN`]. Returns a problem for each setting that had one.
    pub fn hide_join_tokens(&mut self) -> Vec<Problem> {
        let mut problems = Vec::new();
        walk(self, "", &mut |key, slot| {
            let is_command = matches!(Kind::of(key), Some(Kind::Command | Kind::Words));
            let mut has_token = false;
            let mut hide = |text: &mut Text| {
                let has_arguments = is_command && text.trim_ascii().contains(&b' ');
                if let Some(hidden) = JoinToken::hide(text).filter(|_| !has_arguments) {
                    (*text, has_token) = (hidden.into(), true);
                }
            };
            match slot {
                Slot::Text(Some(text)) => hide(text),
                Slot::Texts(texts) => texts.iter_mut().for_each(hide),
                Slot::Tags(tags) => tags.iter_mut().flat_map(|(name, value)| [name, value]).for_each(hide),
                Slot::Handlers(specs) => specs.iter_mut().map(command).for_each(hide),
                Slot::Path(Some(path)) => {
                    let mut text = Text::from(path.as_os_str().as_encoded_bytes());
                    hide(&mut text);
                    *path = OsString::from_vec(text.into_bytes()).into();
                }
                _ => {}
            }
            let remedy = "save it in a file with mode 600, and set join_token_file to the path of that file";
            problems.extend(
                has_token.then(|| Flaw::new("contains a join token, which is secret", remedy).at(key)),
            );
        });
        problems
    }
}

fn command(spec: &mut HandlerSpec) -> &mut Text {
    let (HandlerSpec::Line(command) | HandlerSpec::Fields { command, .. }) = spec;
    command
}

#[cfg(test)]
mod tests {
    use crate::decoder::decode;
    use crate::raw::all_settings;

    const BODY: &str = "AQfK3mX9_pZ2-uB7cD4eF6gH8iJ0kL1mN5oP7qR9sT2uV4wX6yZ";

    fn file(text: &str) -> Vec<u8> {
        text.replace("TOKEN", &format!("villein-join-{BODY}")).into_bytes()
    }

    #[test]
    fn token_in_any_setting_and_shape_is_not_kept_or_quoted() {
        let shapes = [
            r#""TOKEN""#,
            r#"["a", "TOKEN:7946"]"#,
            r#"{"a": "TOKEN", "TOKEN": "b"}"#,
            r#"[{"name": "TOKEN"}]"#,
        ];
        for (setting, value) in all_settings().into_iter().flat_map(|one| shapes.map(|shape| (one, shape))) {
            let text = setting
                .key
                .rsplit('.')
                .fold(value.to_owned(), |inner, key| format!(r#"{{"{key}": {inner}}}"#));
            let shown = match decode(&file(&text)) {
                Ok(decoded) => format!("{:?} {:?} {:?}", decoded.file, decoded.mistakes, decoded.warnings),
                Err(error) => format!("{} {:?}", error.in_file("f"), error.understood.file),
            };
            assert!(!shown.contains(BODY), "{text}: {shown}");
        }
    }

    #[test]
    fn misplaced_token_is_a_mistake_with_its_line() {
        let decoded =
            decode(&file("{\n\"retry_join\": [\"a\", \"TOKEN\"]}")).expect("the agent still starts");
        assert_eq!(decoded.file.retry_join, ["a", "HIDDEN-JOIN-TOKEN"]);
        let mistakes: Vec<String> = decoded.mistakes.iter().map(|one| one.in_file("f")).collect();
        assert!(
            matches!(&mistakes[..], [one] if one.starts_with("f:2: 'retry_join': contains a join token"))
        );
    }

    #[test]
    fn secrets_commands_and_similar_names_are_unchanged() {
        let text = r#"{"rpc_auth": "TOKEN", "event_handlers": ["user=enroll TOKEN"],
            "retry_join": ["villein-join-seed-with-a-very-long-name-in-the-second-datacenter"]}"#;
        let decoded = decode(&file(text)).expect("it is valid");
        assert_eq!(decoded.mistakes, []);
        assert_eq!(decoded.file.rpc_auth.expect("it is set").reveal(), file("TOKEN"));
    }
}
