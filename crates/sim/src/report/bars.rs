//! Bar charts with a group of bars for each category and one bar in it for each series.

use super::axis::{Axis, Scale};
use super::canvas::{self, LINE, Legend, PIXEL, SAMPLE};
use super::{numbers, text};

/// Height of a bar, and space between two groups.
const BAR: i32 = 18 * PIXEL;
const SPACE: i32 = 12 * PIXEL;
/// Space behind the longest bar for its value.
const VALUE: i32 = 72 * PIXEL;

/// Values by category. Each is written beside its bar.
#[derive(Debug, Clone)]
pub struct Bars {
    title: String,
    unit: String,
    categories: Vec<String>,
    scale: Scale,
    series: Vec<Series>,
}

#[derive(Debug, Clone)]
struct Series {
    name: String,
    is_reference: bool,
    values: Vec<f64>,
}

impl Bars {
    /// Creates a chart without values. `unit` says what is measured.
    pub fn new(title: &str, unit: &str, categories: impl IntoIterator<Item = impl Into<String>>) -> Bars {
        Bars {
            title: title.to_owned(),
            unit: unit.to_owned(),
            categories: categories.into_iter().map(Into::into).collect(),
            scale: Scale::Linear,
            series: Vec::new(),
        }
    }

    /// Gives each power of ten the same length. A zero has no bar, but its value is written.
    #[must_use]
    pub fn log(mut self) -> Bars {
        self.scale = Scale::Logarithmic;
        self
    }

    /// Adds measured values, one for each category.
    #[must_use]
    pub fn series(self, name: &str, values: impl IntoIterator<Item = f64>) -> Bars {
        self.with(name, false, values.into_iter().collect())
    }

    /// Adds published values, one for each category, in the colour of the series before them. A missing one is
    /// [`f64::NAN`].
    #[must_use]
    pub fn reference(self, name: &str, values: impl IntoIterator<Item = f64>) -> Bars {
        self.with(name, true, values.into_iter().collect())
    }

    fn with(mut self, name: &str, is_reference: bool, values: Vec<f64>) -> Bars {
        assert_eq!(values.len(), self.categories.len(), "{name:?} has a value for each category");
        self.series.push(Series { name: name.to_owned(), is_reference, values });
        self
    }

    pub(super) fn svg(&self) -> String {
        let legend = Legend::of(self.series.iter().map(|series| series.name.as_str()));
        let group = self.series.len() as i32 * BAR;
        let height = self.categories.len() as i32 * (group + SPACE) + 4 * LINE;
        canvas::drawn(&self.title, height.max(legend.height()), |canvas| {
            let (axis, names) = (self.axis(), Axis::of_names(&self.categories));
            let chart = canvas.chart(&legend, VALUE, (&axis, &self.unit), (&names, None));
            let looks = canvas::looks(self.series.iter().map(|series| series.is_reference));
            for (look, (left, middle)) in looks.iter().zip(canvas.legend(&legend)) {
                canvas.bar((left, middle - BAR / 3), (left + SAMPLE, middle + BAR / 3), *look);
            }
            for category in 0..self.categories.len() {
                let (start, middle) = chart.start((self.categories.len() - category) as f64 - 0.5);
                for ((number, series), look) in (0..).zip(&self.series).zip(&looks) {
                    let value = series.values[category];
                    let end = chart.point((value, 0.0)).map_or(start, |point| point.0);
                    let top = middle - group / 2 + number * BAR;
                    if start != end {
                        canvas.bar((start.min(end), top + PIXEL), (start.max(end), top + BAR - PIXEL), *look);
                    }
                    canvas.write(&numbers::number(value), (start.max(end) + SPACE / 2, top + BAR / 2));
                }
            }
        })
    }

    /// Bars begin at zero. A logarithmic axis has no zero; there they begin at a power of ten below the smallest value.
    fn axis(&self) -> Axis {
        let values = self.series.iter().flat_map(|series| series.values.iter().copied());
        let start = match self.scale {
            Scale::Linear => Some(0.0),
            Scale::Logarithmic => {
                let least = values.clone().filter(|value| *value > 0.0).reduce(f64::min);
                least.map(|least| 10_f64.powf((least / 2.0).log10().floor()))
            }
        };
        Axis::of(self.scale, values.chain(start))
    }

    /// The same chart made of block characters, in lines of `width` columns.
    pub(super) fn text_form(&self, width: usize) -> String {
        let widest =
            |names: &mut dyn Iterator<Item = &String>| names.map(|name| text::width(name)).max().unwrap_or(0);
        let names = widest(&mut self.categories.iter());
        let series_names = widest(&mut self.series.iter().map(|series| &series.name));
        let axis = self.axis();
        let room = width.saturating_sub(names + series_names + 18).clamp(10, 60) as f64;
        let scale = if self.scale == Scale::Logarithmic { ", logarithmic" } else { "" };
        let mut lines = vec![format!("{} ({}{scale})", self.title, self.unit)];
        for (category, name) in self.categories.iter().enumerate() {
            for (number, series) in self.series.iter().enumerate() {
                let value = series.values[category];
                let length = axis.place(value).map_or(0.0, |place| axis.share(place) * room).round() as usize;
                lines.push(format!(
                    "  {}   {}   {}{}{}",
                    text::padded(if number == 0 { name } else { "" }, names, false),
                    text::padded(&series.name, series_names, false),
                    if series.is_reference { "░" } else { "█" }.repeat(length),
                    if length == 0 { "" } else { " " },
                    numbers::number(value)
                ));
            }
        }
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn widths(svg: &str) -> Vec<i32> {
        let bars = svg.lines().filter(|line| line.starts_with("<rect") && line.contains("#0072B2"));
        let width = |bar: &str| bar.split("width=\"").nth(1)?.split('"').next()?.parse().ok();
        bars.map(|bar| width(bar).expect("a rectangle has a width")).collect()
    }

    #[test]
    fn lengths_follow_the_values() {
        let bars = Bars::new("", "", ["a", "b", "c"]).series("", [1.0, 10.0, 100.0]);
        let [_, one, ten, hundred] = widths(&bars.svg())[..] else { panic!("a sample and three bars") };
        assert!((ten - 10 * one).abs() <= 10 && (hundred - 10 * ten).abs() <= 10, "{one} {ten} {hundred}");
        let [_, one, ten, hundred] = widths(&bars.log().svg())[..] else { panic!("a sample and three bars") };
        assert!(one > 0 && ((ten - one) - (hundred - ten)).abs() <= 1, "{one} {ten} {hundred}");
    }

    #[test]
    fn value_without_bar_is_printed() {
        let bars = Bars::new("", "", ["a", "b", "c"]).series("ours", [0.0, f64::NAN, f64::INFINITY]);
        for bars in [bars.clone(), bars.log()] {
            let svg = bars.svg();
            assert_eq!(widths(&svg).len(), 1, "the sample of the legend");
            assert_eq!(svg.matches("\n–\n").count(), 2);
            assert!(bars.text_form(80).contains("a   ours   0\n"));
        }
    }

    #[test]
    fn empty_and_long_categories_render() {
        assert!(Bars::new("title", "", [""; 0]).series("ours", []).svg().contains("\nours\n"));
        let long = "a_name_without_end".repeat(20);
        let bars = Bars::new(&long, &long, [&long]).series(&long, [1.0]).reference(&long, [2.0]);
        assert!(widths(&bars.svg()).iter().all(|width| *width > 0));
        assert!(bars.text_form(10).contains('█'));
    }
}
