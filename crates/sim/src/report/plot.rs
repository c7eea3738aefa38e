//! Lines over two axes. Measured lines are solid, and references are dashed.

use super::axis::{Axis, Scale};
use super::canvas::{self, Chart, Legend, Look, PIXEL, Point, SAMPLE};
use std::cmp::Reverse;

const HEIGHT: i32 = 430 * PIXEL;

/// Lines, bands and references over two axes. Values that are not finite are left out; a logarithmic axis also leaves
/// out values that are not above zero.
#[derive(Debug, Clone)]
pub struct Plot {
    title: String,
    /// Labels of the axes, with their scales.
    x: (String, Scale),
    y: (String, Scale),
    series: Vec<Series>,
}

#[derive(Debug, Clone)]
struct Series {
    name: String,
    is_reference: bool,
    points: Vec<(f64, f64)>,
    /// Edges of the band around the line; empty if there is no band.
    lower: Vec<(f64, f64)>,
    upper: Vec<(f64, f64)>,
}

impl Plot {
    /// Creates a plot without lines. The labels of the axes say what is measured, and in which unit.
    pub fn new(title: &str, x: &str, y: &str) -> Plot {
        let linear = |label: &str| (label.to_owned(), Scale::Linear);
        Plot { title: title.to_owned(), x: linear(x), y: linear(y), series: Vec::new() }
    }

    /// Gives each power of ten the same width.
    #[must_use]
    pub fn log_x(mut self) -> Plot {
        self.x.1 = Scale::Logarithmic;
        self
    }

    /// Gives each power of ten the same height.
    #[must_use]
    pub fn log_y(mut self) -> Plot {
        self.y.1 = Scale::Logarithmic;
        self
    }

    /// Adds measured points, joined by straight lines.
    #[must_use]
    pub fn line(self, name: &str, points: impl IntoIterator<Item = (f64, f64)>) -> Plot {
        self.with(name, false, points.into_iter().collect())
    }

    /// Adds measured points whose value holds until the next one.
    #[must_use]
    pub fn steps(self, name: &str, points: impl IntoIterator<Item = (f64, f64)>) -> Plot {
        let mut steps: Vec<(f64, f64)> = Vec::new();
        for (x, y) in points {
            steps.extend(steps.last().map(|(_, before)| (x, *before)));
            steps.push((x, y));
        }
        self.with(name, false, steps)
    }

    /// Adds the median of several runs, with the area between the lowest and the highest: `(x, [lowest, median,
    /// highest])`.
    #[must_use]
    pub fn band(self, name: &str, points: impl IntoIterator<Item = (f64, [f64; 3])>) -> Plot {
        let points: Vec<_> = points.into_iter().collect();
        let of = |which: usize| points.iter().map(|(x, values)| (*x, values[which])).collect();
        let mut plot = self.with(name, false, of(1));
        let series = plot.series.last_mut().expect("one was added");
        (series.lower, series.upper) = (of(0), of(2));
        plot
    }

    /// Adds a formula or a published figure, dashed in the colour of the line before it.
    #[must_use]
    pub fn reference(self, name: &str, points: impl IntoIterator<Item = (f64, f64)>) -> Plot {
        self.with(name, true, points.into_iter().collect())
    }

    fn with(mut self, name: &str, is_reference: bool, points: Vec<(f64, f64)>) -> Plot {
        let (lower, upper) = (Vec::new(), Vec::new());
        self.series.push(Series { name: name.to_owned(), is_reference, points, lower, upper });
        self
    }

    pub(super) fn svg(&self) -> String {
        let (x, y) = self.axes();
        let series = self.as_they_end(&y);
        let legend = Legend::of(series.iter().map(|(series, _)| series.name.as_str()));
        canvas::drawn(&self.title, HEIGHT.max(legend.height()), |canvas| {
            let chart = canvas.chart(&legend, 0, (&x, &self.x.0), (&y, Some(&self.y.0)));
            for (series, look) in &series {
                let there = places(&chart, &series.lower).into_iter();
                canvas.band(there.chain(places(&chart, &series.upper).into_iter().rev()).collect(), *look);
            }
            for ((series, look), (left, middle)) in series.iter().zip(canvas.legend(&legend)) {
                canvas.line(&[(left, middle), (left + SAMPLE, middle)], *look);
                canvas.line(&places(&chart, &series.points), *look);
            }
            if self.shown().next().is_none() {
                canvas.write("no values", chart.middle());
            }
        })
    }

    /// Series with their styles, ordered from the top by the end of their lines, so that each name is near its line.
    /// References stay with their line, and lines that end close together keep their order.
    fn as_they_end(&self, y: &Axis) -> Vec<(&Series, Look)> {
        let looks = canvas::looks(self.series.iter().map(|series| series.is_reference));
        let series: Vec<(&Series, Look)> = self.series.iter().zip(looks).collect();
        let mut families: Vec<_> = series.chunk_by(|_, (next, _)| next.is_reference).collect();
        families.sort_by_cached_key(|family| {
            let end = family[0].0.points.iter().rev().find_map(|point| y.place(point.1));
            end.map(|place| Reverse((y.share(place) * 400.0).round() as i32))
        });
        families.concat()
    }

    fn axes(&self) -> (Axis, Axis) {
        let (x, y) = (self.shown().map(|point| point.0), self.shown().map(|point| point.1));
        (Axis::snug(self.x.1, x), Axis::of(self.y.1, y))
    }

    /// All points that have a place on both axes.
    fn shown(&self) -> impl Iterator<Item = &(f64, f64)> + Clone {
        let all = self.series.iter().flat_map(|series| [&series.points, &series.lower, &series.upper]);
        all.flatten().filter(|point| self.x.1.place(point.0).is_some() && self.y.1.place(point.1).is_some())
    }
}

/// Positions of the points that have a place. Points that look the same as the one before are left out.
fn places(chart: &Chart<'_>, points: &[(f64, f64)]) -> Vec<Point> {
    let mut places: Vec<Point> = Vec::new();
    let mut last = None;
    for place in points.iter().filter_map(|point| chart.point(*point)) {
        let is_apart = |before: &Point| (before.0 - place.0).abs().max((before.1 - place.1).abs()) >= PIXEL;
        last = if places.last().is_none_or(is_apart) {
            places.push(place);
            None
        } else {
            Some(place)
        };
    }
    places.extend(last);
    places
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Points of every line and band in `svg` that has this colour.
    fn points(svg: &str, colour: &str) -> Vec<Vec<Point>> {
        let shapes = svg.lines().filter(|line| line.contains(colour) && line.contains("points=\""));
        shapes
            .map(|line| {
                let points = line.split("points=\"").nth(1).and_then(|rest| rest.split('"').next());
                let point = |pair: &str| {
                    let (x, y) = pair.split_once(',').expect("a point has two coordinates");
                    (x.parse().expect("a number"), y.parse().expect("a number"))
                };
                points.expect("a list of points ends").split_whitespace().map(point).collect()
            })
            .collect()
    }

    /// Both ends of every line of the grid.
    fn grid(svg: &str) -> Vec<Point> {
        let number = |line: &str, name: &str| {
            let value = line.split(&format!(" {name}=\"")).nth(1).and_then(|rest| rest.split('"').next());
            value.and_then(|value| value.parse().ok()).expect("a line has coordinates")
        };
        let lines = svg.lines().filter(|line| line.starts_with("<line") && line.contains("#E2E2E2"));
        lines
            .flat_map(|line| [("x1", "y1"), ("x2", "y2")].map(|(x, y)| (number(line, x), number(line, y))))
            .collect()
    }

    fn corners(points: &[Point]) -> (Point, Point) {
        let of = |pick: fn(&Point) -> i32| {
            let values = points.iter().map(pick);
            (values.clone().min().expect("there are points"), values.max().expect("there are points"))
        };
        let ((left, right), (top, bottom)) = (of(|point| point.0), of(|point| point.1));
        ((left, top), (right, bottom))
    }

    #[test]
    fn extremes_lie_in_grid_corners() {
        let plot = Plot::new("", "", "").line("", [(0.0, 0.0), (5.0, 80.0), (10.0, 100.0)]);
        for plot in [plot.clone(), plot.line("", [(3.0, 7.0)])] {
            let svg = plot.svg();
            let grid = corners(&grid(&svg));
            let lines = points(&svg, "#0072B2");
            let line = lines.iter().find(|line| line.len() == 3).expect("the line has three points");
            assert_eq!(corners(line), grid);
            assert_eq!((line[0].0, line[0].1), (grid.0.0, grid.1.1), "the first point is at the lower left");
        }
    }

    #[test]
    fn every_series_is_in_the_legend() {
        let plot = (0..20).fold(Plot::new("", "", ""), |plot, number| {
            let points = [(0.0, f64::from(number)), (1.0, 3.0)];
            plot.line(&format!("line <{number}>"), points).reference(&format!("formula {number}"), points)
        });
        let svg = plot.svg();
        for number in 0..20 {
            assert_eq!(svg.matches(&format!("\nline &lt;{number}&gt;\n")).count(), 1);
            assert_eq!(svg.matches(&format!("\nformula {number}\n")).count(), 1);
        }
    }

    #[test]
    fn legend_follows_line_ends() {
        let plot = Plot::new("", "", "")
            .line("low", [(0.0, 9.0), (1.0, 1.0)])
            .line("high", [(0.0, 0.0), (1.0, 9.0)])
            .reference("formula", [(0.0, 0.0)]);
        let names: Vec<_> = plot.as_they_end(&plot.axes().1).iter().map(|(series, _)| &series.name).collect();
        assert_eq!(names, ["high", "formula", "low"]);
    }

    #[test]
    fn unplottable_points_are_omitted() {
        let plot = |points: &[(f64, f64)]| Plot::new("", "", "").line("", points.iter().copied());
        let (nan, infinite) = (f64::NAN, f64::INFINITY);
        let clean = plot(&[(1.0, 1.0), (4.0, 200.0)]);
        let dirty =
            plot(&[(nan, 1.0), (1.0, 1.0), (2.0, infinite), (-infinite, 7.0), (4.0, 200.0), (9.0, nan)]);
        assert_eq!(dirty.svg(), clean.svg());
        let dirty = plot(&[(0.0, 3.0), (1.0, 1.0), (2.0, 0.0), (3.0, -5.0), (4.0, 200.0)]);
        assert_eq!(dirty.log_x().log_y().svg(), clean.log_x().log_y().svg());
    }

    #[test]
    fn steps_hold_until_next_point() {
        let steps = Plot::new("", "", "").steps("", [(0.0, 1.0), (2.0, 5.0), (3.0, 4.0)]);
        let lines =
            Plot::new("", "", "").line("", [(0.0, 1.0), (2.0, 1.0), (2.0, 5.0), (3.0, 5.0), (3.0, 4.0)]);
        assert_eq!(steps.svg(), lines.svg());
    }

    #[test]
    fn sparse_data_renders() {
        let empty = Plot::new("", "", "");
        assert!(empty.svg().contains("no values"));
        assert!(empty.clone().line("zero", [(1.0, 0.0)]).log_y().svg().contains("no values"));
        let long = "a name without end ".repeat(9).replace(' ', "_");
        let point = empty.band(&long, [(7.0, [1.0, 2.0, 3.0])]).reference("", []).log_x().svg();
        assert!(point.contains("<circle") && !point.contains("no values"));
    }

    #[test]
    fn dense_line_is_thinned() {
        let svg = Plot::new("", "", "").line("", (0..100_000).map(|x| (f64::from(x), 0.5))).svg();
        let longest = points(&svg, "#0072B2").iter().map(Vec::len).max();
        assert!(longest.is_some_and(|points| (100..1000).contains(&points)), "{longest:?}");
    }
}
