//! Extracts the error from the output of a program that has rejected a file, or of a failed handler.
//!
//! Programs such as `haproxy -c` and `nginx -t` print the error first, and end with a summary that only says that there was
//! one. Invariant: the result is one line of bounded length.

use villein_model::text::escape;

/// Lines that are shown of a program that refuses a file, and characters of each.
const REFUSAL_LINES: (usize, usize) = (3, 400);

/// Words of lines that report a fault.
const FAULTS: [&str; 7] = ["[alert]", "[emerg]", "[crit]", "error", "fatal", "failed", "invalid"];

/// Words of lines that sum up or only inform.
const ASIDES: [&str; 6] =
    ["errors found", "error(s) found", "test failed", "[notice]", "[warn", "for details"];

/// Adds the reason in `output` to the way in which the program has ended.
pub(crate) fn explained(ending: String, output: &[u8]) -> String {
    let (most, width) = REFUSAL_LINES;
    let has = |line: &str, words: &[&str]| words.iter().any(|word| line.to_ascii_lowercase().contains(word));
    let output = String::from_utf8_lossy(output);
    let mut lines: Vec<&str> = output.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    if !lines.iter().all(|line| has(line, &ASIDES)) {
        lines.retain(|line| !has(line, &ASIDES));
    }
    // Lines next to the first fault often say where it is.
    let latest = lines.len().saturating_sub(most);
    let first = lines.iter().position(|line| has(line, &FAULTS)).map_or(latest, |first| first.min(latest));
    let shown: Vec<String> =
        lines[first..].iter().take(most).map(|line| line.chars().take(width).collect()).collect();
    if shown.is_empty() {
        ending
    } else {
        format!("{ending}: {}", escape::line(shown.join(" | ").as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_is_shown_without_the_closing_line() {
        for (output, expected) in [
            (
                "[NOTICE] version 2\n[ALERT] [f:9] : bad port\n[ALERT] Error(s) found in f\n[ALERT] Fatal errors found\n",
                "1: [ALERT] [f:9] : bad port",
            ),
            ("x: [warn] old\nx: [emerg] bad port\nx: file f test failed\n", "1: x: [emerg] bad port"),
            (
                "a\nSyntax error in line 3:\r\nno such word\r\n\nb\nc\n",
                "1: Syntax error in line 3: | no such word | b",
            ),
            ("f:3: unknown key\nreload failed\n", "1: f:3: unknown key | reload failed"),
            ("a\nb\nc\nd", "1: b | c | d"),
            ("test failed\n", "1: test failed"),
            (" \n", "1"),
        ] {
            assert_eq!(explained("1".to_owned(), output.as_bytes()), expected);
        }
        assert_eq!(explained("1".to_owned(), &[b'x'; 9000]).len(), REFUSAL_LINES.1 + 3);
    }
}
