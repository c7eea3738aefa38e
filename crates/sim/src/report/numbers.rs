//! Figures in the form that people read: `1,858`, `0.31 %`, `1.8 s`.
//!
//! Fractions have three significant digits, without zeros at the end; whole numbers are shown completely. A missing or
//! infinite value is a dash.

/// Sign for a missing number.
pub const NOTHING: &str = "–";

/// `1,858`
pub fn count(value: u64) -> String {
    grouped(&value.to_string())
}

/// `0.0031`, `1.86`, `1,858`
pub fn number(value: f64) -> String {
    with_digits_of(value, value)
}

/// Formats a share between 0 and 1: `0.31 %`. A share just below 1 is never rounded to 100 %: `99.99 %`.
pub fn percent(share: f64) -> String {
    let percent = share * 100.0;
    let rest = 100.0 - percent;
    let significant = if rest > 1e-9 && rest < percent { rest } else { percent };
    unit(&with_digits_of(percent, significant), "%")
}

/// Formats seconds: `41.7 µs`, `12 ms`, `1.8 s`, `2.5 min`, `3.1 h`
pub fn seconds(value: f64) -> String {
    match value.abs() {
        tiny if tiny > 0.0 && tiny < 1e-4 => unit(&number(value * 1e6), "µs"),
        small if small > 0.0 && small < 0.1 => unit(&number(value * 1e3), "ms"),
        long if long >= 7200.0 => unit(&number(value / 3600.0), "h"),
        long if long >= 120.0 => unit(&number(value / 60.0), "min"),
        _ => unit(&number(value), "s"),
    }
}

/// Formats a value with exactly `places` decimal places: `1,858.50`
pub(super) fn fixed(value: f64, places: usize) -> String {
    if !value.is_finite() {
        return NOTHING.to_owned();
    }
    let text = format!("{value:.places$}");
    // Rounding can leave a minus sign on a zero.
    let text =
        if text.bytes().all(|byte| b"-0.".contains(&byte)) { text.trim_start_matches('-') } else { &text };
    match text.split_once('.') {
        Some((whole, rest)) => format!("{}.{rest}", grouped(whole)),
        None => grouped(text),
    }
}

/// Formats `value` with as many decimal places as show three digits of `significant`.
fn with_digits_of(value: f64, significant: f64) -> String {
    let magnitude = if significant == 0.0 { 0.0 } else { significant.abs().log10().floor() };
    let text = fixed(value, (2.0 - magnitude).clamp(0.0, 12.0) as usize);
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text }
}

fn unit(number: &str, unit: &str) -> String {
    if number == NOTHING { number.to_owned() } else { format!("{number} {unit}") }
}

/// `-1858` as `-1,858`
fn grouped(digits: &str) -> String {
    let (sign, digits) = digits.strip_prefix('-').map_or(("", digits), |digits| ("-", digits));
    let mut text = sign.to_owned();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_readable() {
        assert_eq!(count(999), "999");
        assert_eq!(count(1_234_567), "1,234,567");
        assert_eq!(number(1858.4), "1,858");
        assert_eq!(number(-1858.4), "-1,858");
        assert_eq!(number(1.0), "1");
        assert_eq!(number(0.9996), "1");
        assert_eq!(number(0.003_141_59), "0.00314");
        assert_eq!(number(-0.0), "0");
        assert_eq!(number(100.0), "100");
        assert_eq!(seconds(1.8), "1.8 s");
        assert_eq!(seconds(0.0), "0 s");
        assert_eq!(seconds(0.012), "12 ms");
        assert_eq!(seconds(0.000_041_7), "41.7 µs");
        assert_eq!(seconds(150.0), "2.5 min");
    }

    #[test]
    fn percentage_never_rounds_to_all() {
        assert_eq!(percent(0.0031), "0.31 %");
        assert_eq!(percent(0.9999), "99.99 %");
        assert_eq!(percent(0.999_999), "99.9999 %");
        assert_eq!(percent(1.0), "100 %");
        assert_eq!(percent(0.0), "0 %");
    }

    #[test]
    fn nan_is_a_dash() {
        for value in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
            assert_eq!(number(value), NOTHING);
            assert_eq!(percent(value), NOTHING);
            assert_eq!(seconds(value), NOTHING);
        }
    }
}
