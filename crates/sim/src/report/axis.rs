//! Axes: the range of their values, and the values with a tick.
//!
//! An axis is divided evenly by *places*. A place is the value itself, or its decimal logarithm.

use super::numbers;
use plotters::coord::ranged1d::{KeyPointHint, NoDefaultFormatting, Ranged, ValueFormatter};
use std::ops::Range;

/// Approximate number of ticks on an axis.
const TICKS: f64 = 6.0;

#[derive(Debug, Clone)]
pub(super) struct Axis {
    scale: Scale,
    pub(super) range: Range<f64>,
    /// Places of the ticks, with their labels.
    ticks: Vec<(f64, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Scale {
    Linear,
    Logarithmic,
}

impl Scale {
    /// Place of a value; `None` if it is not finite, or has no logarithm on a logarithmic scale.
    pub(super) fn place(self, value: f64) -> Option<f64> {
        let place = match self {
            Scale::Linear => value,
            Scale::Logarithmic => value.log10(),
        };
        place.is_finite().then_some(place)
    }
}

impl Axis {
    /// Creates an axis that begins and ends with a tick and has room for all `values` that have a place.
    pub(super) fn of(scale: Scale, values: impl Iterator<Item = f64>) -> Axis {
        let ends = values.filter_map(|value| scale.place(value)).fold(None, |ends, place| match ends {
            None => Some((place, place)),
            Some((low, high)) => Some((place.min(low), place.max(high))),
        });
        let (low, high) = ends.unwrap_or((0.0, 1.0));
        match scale {
            Scale::Linear => Axis::linear(low, high),
            Scale::Logarithmic => Axis::logarithmic(low, high),
        }
    }

    /// Creates an axis like [`Axis::of`] that ends with the highest value.
    pub(super) fn snug(scale: Scale, values: impl Iterator<Item = f64> + Clone) -> Axis {
        let mut axis = Axis::of(scale, values.clone());
        let highest = values.filter_map(|value| scale.place(value)).reduce(f64::max);
        if let Some(highest) = highest.filter(|highest| *highest > axis.range.start) {
            axis.range.end = highest;
            axis.ticks.retain(|(place, _)| *place <= highest + 1e-9);
        }
        axis
    }

    /// Creates an axis with a place of width 1 for each name, the last name first.
    pub(super) fn of_names(names: &[String]) -> Axis {
        let ticks = names.iter().rev().zip(0..).map(|(name, number)| (f64::from(number) + 0.5, name.clone()));
        Axis { scale: Scale::Linear, range: 0.0..names.len().max(1) as f64, ticks: ticks.collect() }
    }

    fn linear(low: f64, high: f64) -> Axis {
        // Zero is included if the values are not far from it, or are practically equal.
        let (low, high) = match (low, high) {
            (low, high) if high - low <= low.abs() * 1e-9 => {
                (low.min(0.0), if low == 0.0 { 1.0 } else { high.max(0.0) })
            }
            (low, high) if low >= 0.0 && low <= high / 2.0 => (0.0, high),
            ends => ends,
        };
        let least = (high - low) / TICKS;
        let unit = 10_f64.powf(least.log10().floor());
        let step = [1.0, 2.0, 5.0, 10.0].map(|times| times * unit).into_iter().find(|step| *step >= least);
        let step = step.unwrap_or(least);
        let decimals = (-(step.log10() + 1e-9).floor()).clamp(0.0, 12.0) as usize;
        let (first, last) = ((low / step + 1e-9).floor(), (high / step - 1e-9).ceil());
        let ticks = (0..=(last - first).min(2.0 * TICKS) as u32).map(|number| {
            let place = (first + f64::from(number)) * step;
            (place, numbers::fixed(place, decimals))
        });
        let range = low.min(first * step)..high.max(last * step);
        Axis { scale: Scale::Linear, range, ticks: ticks.collect() }
    }

    fn logarithmic(low: f64, high: f64) -> Axis {
        let decades = (low + 1e-9).floor() as i32..=(high - 1e-9).ceil() as i32 + 1;
        let round =
            decades.flat_map(|decade| [1.0_f64, 2.0, 5.0].map(|times| f64::from(decade) + times.log10()));
        let start = round.clone().rev().find(|place| *place <= low + 1e-9).unwrap_or(low);
        let end = round.clone().find(|place| *place >= high - 1e-9 && *place > start).unwrap_or(high);
        let within = round.filter(|place| (start..=end).contains(place));
        let places: Vec<f64> = if end - start <= 3.0 {
            within.collect()
        } else {
            let every = ((end - start) / TICKS).ceil() as usize;
            within.filter(|place| place.fract() == 0.0).step_by(every).collect()
        };
        let ticks = places.into_iter().map(|place| (place, numbers::number(10_f64.powf(place)))).collect();
        Axis { scale: Scale::Logarithmic, range: start..end, ticks }
    }

    /// Place of `value`, if it has one.
    pub(super) fn place(&self, value: f64) -> Option<f64> {
        self.scale.place(value)
    }

    /// Share of the axis that lies before `place`.
    pub(super) fn share(&self, place: f64) -> f64 {
        (place - self.range.start) / (self.range.end - self.range.start)
    }

    /// Labels of all ticks.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.ticks.iter().map(|tick| tick.1.as_str())
    }
}

/// The coordinates are places, not values.
impl Ranged for Axis {
    type FormatOption = NoDefaultFormatting;
    type ValueType = f64;

    fn map(&self, place: &f64, (first, last): (i32, i32)) -> i32 {
        first + (f64::from(last - first) * self.share(*place)).round() as i32
    }

    fn key_points<Hint: KeyPointHint>(&self, _: Hint) -> Vec<f64> {
        self.ticks.iter().map(|tick| tick.0).collect()
    }

    fn range(&self) -> Range<f64> {
        self.range.clone()
    }
}

impl ValueFormatter<f64> for Axis {
    fn format_ext(&self, place: &f64) -> String {
        self.ticks.iter().find(|tick| tick.0 == *place).map_or_else(String::new, |tick| tick.1.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(scale: Scale, values: &[f64]) -> Vec<String> {
        Axis::of(scale, values.iter().copied()).names().map(str::to_owned).collect()
    }

    #[test]
    fn ticks_are_round_and_surround_the_values() {
        assert_eq!(names(Scale::Linear, &[0.0, 1.0]), ["0.0", "0.2", "0.4", "0.6", "0.8", "1.0"]);
        assert_eq!(
            names(Scale::Linear, &[130.0, 9_700.0]),
            ["0", "2,000", "4,000", "6,000", "8,000", "10,000"]
        );
        assert_eq!(names(Scale::Logarithmic, &[3.0, 70_000.0]), ["10", "100", "1,000", "10,000", "100,000"]);
        assert_eq!(names(Scale::Logarithmic, &[0.03, 0.4]), ["0.02", "0.05", "0.1", "0.2", "0.5"]);
    }

    #[test]
    fn any_values_yield_labelled_axis() {
        let values = [
            &[][..],
            &[7.0],
            &[0.0],
            &[-3.0],
            &[f64::NAN],
            &[1e-300, 1e300],
            &[-1e300, 1e300],
            &[5.0, 5.0],
            &[1.0, 1.0 + f64::EPSILON],
        ];
        for values in values {
            for scale in [Scale::Linear, Scale::Logarithmic] {
                let axis = Axis::of(scale, values.iter().copied());
                assert!(axis.range.start < axis.range.end, "{values:?} {axis:?}");
                assert!((2..=13).contains(&axis.names().count()), "{values:?} {axis:?}");
                for place in values.iter().filter_map(|value| scale.place(*value)) {
                    assert!(axis.range.start <= place && place <= axis.range.end, "{values:?} {axis:?}");
                }
            }
        }
    }
}
