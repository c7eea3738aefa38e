//! Values in Go's notation: text between double quotes (`%q`, and strings inside `%#v`), and durations.
//!
//! Log lines that scripts search, diagnostics of flags and a few error messages show foreign bytes and intervals in
//! this notation (agent.md 8.2 and 17.1, cli.md 1). Invariant: the result is printable, whatever the bytes are, so it
//! can be shown on a terminal without harm.

use crate::character;
use crate::time::Duration;
use regex::Regex;
use std::fmt::Write;
use std::sync::LazyLock;

/// `bytes` in double quotes, with Go's escapes; bytes that are not UTF-8 become `\xNN`.
pub fn quote(bytes: &[u8]) -> String {
    let mut quoted = String::with_capacity(bytes.len() + 2);
    quoted.push('"');
    let is_plain = |byte: &u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\');
    let (plain, rest) = bytes.split_at(bytes.iter().take_while(|byte| is_plain(byte)).count());
    quoted.extend(str::from_utf8(plain));
    for chunk in rest.utf8_chunks() {
        for character in chunk.valid().chars() {
            push_escaped(&mut quoted, character);
        }
        for byte in chunk.invalid() {
            write!(quoted, "\\x{byte:02x}").expect("writing to a String cannot fail");
        }
    }
    quoted.push('"');
    quoted
}

/// Formats a duration: `1h0m0s`, `1m30s`, `1.5s`, `300ms`, `0s`. Hours are the largest unit, and a duration below a
/// second has one unit only.
pub fn duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    let (unit, name) = match nanos {
        0 | 1_000_000_000.. => (1_000_000_000, "s"),
        1_000_000.. => (1_000_000, "ms"),
        1_000.. => (1_000, "µs"),
        _ => (1, "ns"),
    };
    let (whole, rest) = (nanos / unit, nanos % unit);
    let (minutes, hours) = (whole / 60 % 60, whole / 3600);
    let mut text = String::new();
    // Only whole seconds are split into hours and minutes.
    if name == "s" && whole >= 3600 {
        write!(text, "{hours}h").expect("writing to a String cannot fail");
    }
    if name == "s" && whole >= 60 {
        write!(text, "{minutes}m").expect("writing to a String cannot fail");
    }
    let whole = if name == "s" { whole % 60 } else { whole };
    let digits = unit.ilog10() as usize;
    let fraction = if rest > 0 { format!(".{rest:0digits$}") } else { String::new() };
    write!(text, "{whole}{}{name}", fraction.trim_end_matches('0')).expect("writing to a String cannot fail");
    text
}

/// Returns the nanoseconds of a duration such as `1h15m`, `1.5s`, `-1s` or `0`. The error is Go's (`time: missing unit
/// in duration "5"`).
pub fn parse_duration(text: &str) -> Result<i64, String> {
    let quoted = || quote_bytes(text.as_bytes());
    let invalid = || format!("time: invalid duration {}", quoted());
    let (negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total: u64 = 0;
    while !rest.is_empty() {
        let (whole, after_whole) = split_while(rest, |byte| byte.is_ascii_digit());
        let (fraction, after_number) = match after_whole.strip_prefix('.') {
            Some(behind) => split_while(behind, |byte| byte.is_ascii_digit()),
            None => ("", after_whole),
        };
        if whole.is_empty() && fraction.is_empty() {
            return Err(invalid());
        }
        let (unit, after_unit) = split_while(after_number, |byte| byte != b'.' && !byte.is_ascii_digit());
        if unit.is_empty() {
            return Err(format!("time: missing unit in duration {}", quoted()));
        }
        let nanos = unit_nanos(unit).ok_or_else(|| {
            format!("time: unknown unit {} in duration {}", quote_bytes(unit.as_bytes()), quoted())
        })?;
        total =
            amount(whole, fraction, nanos).and_then(|part| total.checked_add(part)).ok_or_else(invalid)?;
        rest = after_unit;
    }
    let signed = if negative { 0i64.checked_sub_unsigned(total) } else { total.try_into().ok() };
    signed.ok_or_else(invalid)
}

/// Advice for a text that [`parse_duration`] refuses.
pub fn duration_remedy(text: &str) -> String {
    text.chars().find_map(character::remedy).unwrap_or_else(|| {
        let number = text.strip_suffix('d').filter(|days| days.bytes().all(|byte| byte.is_ascii_digit()));
        match number.and_then(|days| days.parse::<u64>().ok()?.checked_mul(24)) {
            Some(hours) => format!("write days as hours: {hours}h"),
            None => match suggest_duration(text).filter(|meant| parse_duration(meant).is_ok()) {
                Some(meant) => format!("write {meant}"),
                None => "write a number with its unit and no space, like 5s, 1m30s or 24h".to_owned(),
            },
        }
    })
}

/// Go's notation for a duration in another one: `5 min`, `1,5s`, `PT5M`, `00:05:00`.
fn suggest_duration(text: &str) -> Option<String> {
    let text = text.to_lowercase().replace(' ', "");
    let text = match text.split(':').collect::<Vec<_>>()[..] {
        [hours, minutes, seconds] => format!("{hours}h{minutes}m{seconds}s"),
        _ => text,
    };
    let (mut rest, mut meant) = (text.strip_prefix("pt").unwrap_or(&text), String::new());
    while !rest.is_empty() {
        let (number, after) = split_while(rest, |byte| byte.is_ascii_digit() || b".,".contains(&byte));
        let (unit, after) = split_while(after, |byte| byte.is_ascii_alphabetic());
        let (factor, unit) = match unit {
            "ms" | "msec" | "millisecond" | "milliseconds" => (1.0, "ms"),
            "s" | "sec" | "secs" | "second" | "seconds" => (1.0, "s"),
            "m" | "min" | "mins" | "minute" | "minutes" => (1.0, "m"),
            "h" | "hr" | "hrs" | "hour" | "hours" => (1.0, "h"),
            "d" | "day" | "days" => (24.0, "h"),
            "w" | "week" | "weeks" => (168.0, "h"),
            _ => return None,
        };
        // A comma before three digits may separate thousands.
        if number.split_once(',').is_some_and(|(_, digits)| digits.len() == 3) {
            return None;
        }
        let number = number.replace(',', ".").parse::<f64>().ok()? * factor;
        if number > 0.0 {
            write!(meant, "{number}{unit}").expect("writing to a String cannot fail");
        }
        rest = after;
    }
    Some(meant)
}

fn split_while(text: &str, keep: impl Fn(u8) -> bool) -> (&str, &str) {
    let end = text.bytes().position(|byte| !keep(byte)).unwrap_or(text.len());
    text.split_at(end)
}

fn unit_nanos(unit: &str) -> Option<u64> {
    Some(match unit {
        "ns" => 1,
        // The micro sign and the Greek letter look alike, and both are typed.
        "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        _ => return None,
    })
}

/// Nanoseconds in `whole.fraction` units of `nanos` each, rounded down; `None` if the number is too large.
fn amount(whole: &str, fraction: &str, nanos: u64) -> Option<u64> {
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    // An hour has 3.6e12 nanoseconds, so digits after the 18th decimal make no difference.
    let digits = &fraction[..fraction.len().min(18)];
    let numerator: u128 = if digits.is_empty() { 0 } else { digits.parse().ok()? };
    let part = numerator * u128::from(nanos) / 10u128.pow(digits.len() as u32);
    whole.checked_mul(nanos)?.checked_add(u64::try_from(part).ok()?)
}

/// Quotes bytes as Go's duration errors do: every byte that is not printable ASCII becomes `\xNN`.
fn quote_bytes(bytes: &[u8]) -> String {
    let mut quoted = String::from("\"");
    for &byte in bytes {
        match byte {
            b'"' | b'\\' => quoted.extend(['\\', char::from(byte)]),
            b' '..=b'~' | 0x7f => quoted.push(char::from(byte)),
            _ => write!(quoted, "\\x{byte:02x}").expect("writing to a String cannot fail"),
        }
    }
    quoted.push('"');
    quoted
}

fn push_escaped(quoted: &mut String, character: char) {
    let short = match character {
        '"' => "\\\"",
        '\\' => "\\\\",
        '\x07' => "\\a",
        '\x08' => "\\b",
        '\x0c' => "\\f",
        '\n' => "\\n",
        '\r' => "\\r",
        '\t' => "\\t",
        '\x0b' => "\\v",
        _ => "",
    };
    let code = u32::from(character);
    let written = if !short.is_empty() {
        quoted.push_str(short);
        Ok(())
    } else if is_printable(character) {
        quoted.push(character);
        Ok(())
    } else if code < 0x80 {
        write!(quoted, "\\x{code:02x}")
    } else if code < 0x1_0000 {
        write!(quoted, "\\u{code:04x}")
    } else {
        write!(quoted, "\\U{code:08x}")
    };
    written.expect("writing to a String cannot fail");
}

/// Whether the character is a letter, mark, number, punctuation, symbol, or the ASCII space.
fn is_printable(character: char) -> bool {
    static PRINTABLE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"[\pL\pM\pN\pP\pS]").expect("the class is valid"));
    if character.is_ascii() {
        return !character.is_ascii_control();
    }
    PRINTABLE.is_match(character.encode_utf8(&mut [0; 4]))
}

#[cfg(test)]
mod tests {
    use super::{duration, duration_remedy, parse_duration, quote};
    use crate::time::Duration;

    #[test]
    fn durations() {
        for (nanos, expected) in [
            (0, "0s"),
            (7, "7ns"),
            (1_500, "1.5µs"),
            (300_000_000, "300ms"),
            (999_999_999, "999.999999ms"),
            (1_000_000_000, "1s"),
            (1_050_000_000, "1.05s"),
            (90_000_000_000, "1m30s"),
            (60_000_000_000, "1m0s"),
            (3_600_000_000_000, "1h0m0s"),
            (90_061_000_000_001, "25h1m1.000000001s"),
        ] {
            assert_eq!(duration(Duration::from_nanos(nanos)), expected);
        }
    }

    #[test]
    fn quoting() {
        let cases: [(&[u8], &str); 9] = [
            (b"", r#""""#),
            (b"it's \"x\" \\ y", r#""it's \"x\" \\ y""#),
            (b"\x07\x08\x0c\n\r\t\x0b\0\x1f\x7f", r#""\a\b\f\n\r\t\v\x00\x1f\x7f""#),
            (b"a\xffb", r#""a\xffb""#),
            (b"\xc3(", r#""\xc3(""#),
            ("pä ✓".as_bytes(), "\"pä ✓\""),
            ("e\u{301}".as_bytes(), "\"e\u{301}\""),
            ("\u{a0}\u{2028}\u{feff}".as_bytes(), r#""\u00a0\u2028\ufeff""#),
            ("\u{10ffff}".as_bytes(), r#""\U0010ffff""#),
        ];
        for (bytes, expected) in cases {
            assert_eq!(quote(bytes), expected, "{bytes:?}");
        }
    }

    #[test]
    fn valid_durations_parse() {
        let cases = [
            ("1h15m", 4_500_000_000_000),
            ("1.5s", 1_500_000_000),
            ("-1s", -1_000_000_000),
            ("+1s", 1_000_000_000),
            ("0", 0),
            ("-0", 0),
            (".5s", 500_000_000),
            ("1.s", 1_000_000_000),
            ("500ms", 500_000_000),
            ("3us", 3_000),
            ("3µs", 3_000),
            ("3μs", 3_000),
            ("0.3333333333333333333h", 1_199_999_999_999),
            ("9223372036854775807ns", i64::MAX),
            ("-9223372036854775808ns", i64::MIN),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_duration(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_refused() {
        let cases = [
            ("", "time: invalid duration \"\""),
            ("-", "time: invalid duration \"-\""),
            ("abc", "time: invalid duration \"abc\""),
            (".s", "time: invalid duration \".s\""),
            ("5", "time: missing unit in duration \"5\""),
            ("1.5", "time: missing unit in duration \"1.5\""),
            ("1d", "time: unknown unit \"d\" in duration \"1d\""),
            ("1s ", "time: unknown unit \"s \" in duration \"1s \""),
            ("5µ\n\"", "time: unknown unit \"\\xc2\\xb5\\x0a\\\"\" in duration \"5\\xc2\\xb5\\x0a\\\"\""),
            ("9223372036854775808ns", "time: invalid duration \"9223372036854775808ns\""),
            ("99999999h", "time: invalid duration \"99999999h\""),
            ("99999999999999999999999s", "time: invalid duration \"99999999999999999999999s\""),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_duration(text), Err(expected.to_owned()), "{text}");
        }
    }

    #[test]
    fn remedies_for_durations() {
        for (text, expected) in [
            ("5", "write a number with its unit and no space, like 5s, 1m30s or 24h"),
            ("5 s", "write 5s"),
            ("d", "write a number with its unit and no space, like 5s, 1m30s or 24h"),
            ("7d", "write days as hours: 168h"),
            ("５s", "write 5 instead of ５ (U+FF15)"),
        ] {
            assert_eq!(duration_remedy(text), expected, "{text}");
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
