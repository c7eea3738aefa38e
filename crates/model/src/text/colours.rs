//! Shows the colours of a handler's output when a log line reaches a terminal.
//!
//! The log itself stays [escaped](super::escape), for files, syslog and RPC clients. Only the two lines that quote a
//! handler's output are changed, whose wording is Serf's (agent.md 12.5).
//!
//! Invariant: the only control sequences that are restored set a colour or an emphasis, which ends with the line.

use super::time::TIME;

/// What a terminal gets in place of an escaped colour sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colours {
    /// The sequence.
    Shown,
    /// Nothing.
    Removed,
}

/// What follows the time in the lines that quote a handler's output.
const HANDLER_LINES: [&str; 2] = [" [DEBUG] agent: Event '", " [ERR] agent: Error invoking script '"];

const ESCAPE: &str = r"\x1b";

/// Bytes of the parameters of one sequence. Two RGB colours need 33.
const PARAMETERS_MAX: usize = 64;

impl Colours {
    /// The text of this log line for a terminal; `None` if it needs no change.
    pub fn apply(self, line: &str) -> Option<String> {
        let message = line.trim_start_matches(' ').get(TIME..)?;
        if !HANDLER_LINES.iter().any(|start| message.starts_with(start)) {
            return None;
        }

        let (mut rest, newlines) = line.split_at(line.trim_end_matches('\n').len());
        let mut text = String::with_capacity(line.len());
        let mut has_colours = false;
        while let Some((before, sequence)) = rest.split_once(ESCAPE) {
            text.push_str(before);
            if let Some((parameters, after)) = split_colour(sequence) {
                self.push(parameters, &mut text);
                has_colours = true;
                rest = after;
            } else {
                text.push_str(ESCAPE);
                rest = sequence;
            }
        }

        // The handler may have left a colour on, or its output may have been cut.
        text.push_str(rest);
        self.push("0", &mut text);
        has_colours.then(|| text + newlines)
    }

    fn push(self, parameters: &str, text: &mut String) {
        if self == Colours::Shown {
            text.extend(["\x1b[", parameters, "m"]);
        }
    }
}

/// Splits what follows an escape into the parameters of a colour sequence and the text after that sequence.
fn split_colour(sequence: &str) -> Option<(&str, &str)> {
    // `tput sgr0` first selects the usual character set, and grep clears the line after each colour. Both are dropped.
    let sequence = sequence.strip_prefix(r"(B\x1b").unwrap_or(sequence).strip_prefix('[')?;
    let length =
        sequence.bytes().take(PARAMETERS_MAX).position(|byte| !matches!(byte, b'0'..=b'9' | b';'))?;
    let (parameters, rest) = sequence.split_at(length);
    let rest = rest.strip_prefix('m')?;
    is_colour(parameters).then(|| (parameters, rest.strip_prefix(r"\x1b[K").unwrap_or(rest)))
}

/// Whether all parameters set a colour or an emphasis. Others conceal text, or switch the character set of a console.
fn is_colour(parameters: &str) -> bool {
    let code = |digits: &str| if digits.is_empty() { Some(0) } else { digits.parse::<u8>().ok() };
    let Some(codes) = parameters.split(';').map(code).collect::<Option<Vec<u8>>>() else { return false };

    let mut codes = &codes[..];
    loop {
        codes = match codes {
            [] => return true,
            [38 | 48, 5, _, rest @ ..]
            | [38 | 48, 2, _, _, _, rest @ ..]
            | [0..=7 | 9 | 21..=37 | 39..=47 | 49 | 90..=97 | 100..=107, rest @ ..] => rest,
            _ => return false,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::escape;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    const START: &str = "    2026/01/02 03:04:05 [DEBUG] agent: Event 'user' script output: ";

    fn on_terminal(colours: Colours, output: &str) -> String {
        let line = format!("{START}{}", escape::block(output.as_bytes()));
        colours.apply(&line).unwrap_or(line).split_off(START.len())
    }

    #[test]
    fn handler_colours_are_restored_and_end_with_the_line() {
        for (output, shown, plain) in [
            ("\x1b[0;32ma\nb\n", "\x1b[0;32ma\nb\x1b[0m\n", "a\nb\n"),
            ("\x1b[38;5;8ma\x1b(B\x1b[m", "\x1b[38;5;8ma\x1b[m\x1b[0m", "a"),
            ("\x1b[01;31m\x1b[Ka\x1b[2J", "\x1b[01;31ma\\x1b[2J\x1b[0m", "a\\x1b[2J"),
        ] {
            assert_eq!(on_terminal(Colours::Shown, output), shown);
            assert_eq!(on_terminal(Colours::Removed, output), plain);
        }
    }

    #[test]
    fn other_sequences_and_other_lines_stay_escaped() {
        for output in
            ["\x1b]0;title\x07", "\x1b[1;8m", "\x1b[11m", "\x1b[>4;2m", "\x1b[38;5m", "\x1b[31", "\r"]
        {
            assert_eq!(on_terminal(Colours::Shown, output), escape::block(output.as_bytes()));
        }
        let event = format!("2026/01/02 03:04:05 [INFO] agent: Received event: user-event: {START}\\x1b[31m");
        assert_eq!(Colours::Shown.apply(&event), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn shown_colours_add_only_colour_sequences(output in r"(\x1b|\x1b\[|\x1b\[31m|\(B|[0-9;]|m|K|é|\r){0,16}") {
            let shown = on_terminal(Colours::Shown, &output);
            let mut parts = shown.split("\x1b[");
            let mut plain = parts.next().unwrap_or_default().to_owned();
            for part in parts {
                let rest = part.trim_start_matches(|one| matches!(one, '0'..='9' | ';'));
                plain.push_str(rest.strip_prefix('m').expect("the sequence sets a colour"));
            }
            prop_assert!(!plain.contains(char::is_control));
            prop_assert_eq!(plain, on_terminal(Colours::Removed, &output));
        }
    }
}
