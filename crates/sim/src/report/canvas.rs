//! Common parts of all pictures: size, title, axes, legend, colours.
//!
//! Each picture is complete by itself, on a white background; the page inverts its colours in dark mode. The back end
//! has only integer coordinates, so a [`PIXEL`] consists of several of its units.

use super::axis::Axis;
use super::html::escaped;
use super::text;
use plotters::coord::Shift;
use plotters::element::{DashedPathElement, Drawable, PointCollection};
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

/// Units of the back end in a pixel, so that lines are smooth.
pub(super) const PIXEL: i32 = 8;
const WIDTH: i32 = 960 * PIXEL;
/// Approximate width of a letter in the widest of the common fonts.
const LETTER: i32 = 8 * PIXEL;
/// Height of a line of text.
pub(super) const LINE: i32 = 18 * PIXEL;
/// Columns after which the name of a series is wrapped.
const COLUMNS: usize = 28;
/// Most columns that are reserved for names. Longer names are cut at the edge, so that room is left for the values.
const COLUMNS_MAX: usize = 40;
/// Line or patch in front of a name in the legend, and the space around it.
pub(super) const SAMPLE: i32 = 24 * PIXEL;
const GAP: i32 = 8 * PIXEL;
const FONT: &str = "system-ui, sans-serif";

const INK: RGBColor = RGBColor(0x22, 0x22, 0x22);
const QUIET: RGBColor = RGBColor(0x66, 0x66, 0x66);
const GRID: RGBColor = RGBColor(0xe2, 0xe2, 0xe2);

/// Colours that are also distinct for readers with red-green colour blindness (after Okabe and Ito), on white and on
/// black.
const DISTINCT: [RGBColor; 7] = [
    RGBColor(0x00, 0x72, 0xb2),
    RGBColor(0xd5, 0x5e, 0x00),
    RGBColor(0x00, 0x9e, 0x73),
    RGBColor(0xcc, 0x79, 0xa7),
    RGBColor(0xe6, 0x9f, 0x00),
    RGBColor(0x56, 0xb4, 0xe9),
    RGBColor(0x55, 0x55, 0x55),
];

/// Position in units of the back end, from the left and from the top.
pub(super) type Point = (i32, i32);

/// A picture that is being drawn.
pub(super) struct Canvas<'a> {
    area: DrawingArea<SVGBackend<'a>, Shift>,
    /// Lower edge of the title.
    top: i32,
}

/// The area between two axes.
pub(super) struct Chart<'a> {
    area: DrawingArea<SVGBackend<'a>, Cartesian2d<Axis, Axis>>,
}

/// Names of the series, to the right of everything else.
pub(super) struct Legend {
    left: i32,
    names: Vec<Vec<String>>,
}

impl Legend {
    pub(super) fn of<'n>(names: impl Iterator<Item = &'n str>) -> Legend {
        let names: Vec<Vec<String>> = names.map(|name| text::wrapped(name, COLUMNS)).collect();
        let left = WIDTH - room(names.iter().flatten().map(String::as_str)) - SAMPLE - 3 * GAP;
        Legend { left, names }
    }

    pub(super) fn height(&self) -> i32 {
        (self.names.iter().flatten().count() as i32 + 2) * LINE
    }
}

/// Style of a series. A measured one has its own colour; a reference is paler or dashed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Look {
    pub(super) colour: RGBColor,
    pub(super) is_reference: bool,
}

/// SVG text of a picture: the title, and below it the result of `draw` with this `height`.
pub(super) fn drawn(title: &str, height: i32, draw: impl FnOnce(&Canvas<'_>)) -> String {
    let title_lines = text::wrapped(title, 95);
    let top = 12 * PIXEL + title_lines.len() as i32 * 22 * PIXEL;
    let height = height + top;
    let mut svg = String::new();
    let canvas = Canvas {
        area: SVGBackend::with_string(&mut svg, (WIDTH as u32, height as u32)).into_drawing_area(),
        top,
    };
    canvas.area.fill(&WHITE).expect(DRAWN);
    for (number, line) in (0..).zip(&title_lines) {
        let bold = font(17).style(FontStyle::Bold).color(&INK);
        canvas.put(line, (GAP, (20 + number * 22) * PIXEL), &bold, HPos::Left);
    }
    draw(&canvas);
    canvas.area.present().expect(DRAWN);
    drop(canvas);
    let (_, content) = svg.split_once('\n').expect("the first line is the opening tag");
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{}\" height=\"{}\" viewBox=\"0 0 {WIDTH} {height}\" \
         role=\"img\" aria-label=\"{}\">\n{content}",
        WIDTH / PIXEL,
        height / PIXEL,
        escaped(title)
    )
}

/// Styles for a list of series, given whether each is a reference. References share the colour of the series before
/// them.
pub(super) fn looks(references: impl Iterator<Item = bool> + Clone) -> Vec<Look> {
    let colours = colours(references.clone().filter(|is_reference| !is_reference).count());
    let mut measured = 0;
    references
        .map(|is_reference| {
            measured += usize::from(!is_reference);
            let colour = measured.checked_sub(1).map_or(QUIET, |number| colours[number]);
            Look { colour, is_reference }
        })
        .collect()
}

/// Distinct colours. If there are too many to tell apart by hue, they are shades from dark to light, whose order shows
/// which is which.
fn colours(count: usize) -> Vec<RGBColor> {
    if count <= DISTINCT.len() {
        return DISTINCT[..count].to_vec();
    }
    let last = (count - 1) as f64;
    // The lightest shades are left out, because they are hard to see on white.
    (0..count).map(|number| ViridisRGB.get_color(number as f64 / last * 0.8)).collect()
}

impl<'a> Canvas<'a> {
    /// Writes ordinary text to the right of `at`.
    pub(super) fn write(&self, text: &str, at: Point) {
        self.put(text, at, &font(13).color(&INK), HPos::Left);
    }

    /// Writes the names, and returns the position of the left end of each name's sample.
    pub(super) fn legend(&self, legend: &Legend) -> Vec<Point> {
        let left = legend.left + 2 * GAP;
        let mut middle = self.top + 2 * LINE;
        let mut samples = Vec::new();
        for lines in &legend.names {
            samples.push((left, middle));
            for line in lines {
                self.write(line, (left + SAMPLE + GAP, middle));
                middle += LINE;
            }
        }
        samples
    }

    /// Draws axes with their titles, to the left of the legend and of `spare`. A vertical axis of names has no title
    /// and no grid.
    pub(super) fn chart(
        &self,
        legend: &Legend,
        spare: i32,
        x: (&Axis, &str),
        y: (&Axis, Option<&str>),
    ) -> Chart<'a> {
        let height = self.area.dim_in_pixel().1 as i32;
        let right = legend.left - spare;
        let quiet = font(13).color(&QUIET);
        self.put(y.1.unwrap_or_default(), (GAP, self.top + LINE / 2), &quiet, HPos::Left);
        self.put(x.1, (right, height - LINE / 2), &quiet, HPos::Right);
        let mut chart = ChartBuilder::on(&self.area)
            .margin_top(self.top + if y.1.is_some() { LINE + GAP } else { GAP })
            .margin_right(WIDTH - right)
            .margin_bottom(LINE)
            .x_label_area_size(LINE + GAP)
            .y_label_area_size(room(y.0.names()) + 2 * GAP)
            .build_cartesian_2d(x.0.clone(), y.0.clone())
            .expect(DRAWN);
        let mut mesh = chart.configure_mesh();
        if y.1.is_none() {
            mesh.disable_y_mesh();
        }
        mesh.light_line_style(TRANSPARENT)
            .bold_line_style(GRID.stroke_width(PIXEL as u32))
            .axis_style(QUIET.stroke_width(PIXEL as u32))
            .set_all_tick_mark_size(GAP / 2)
            .label_style(font(13).color(&INK))
            .draw()
            .expect(DRAWN);
        Chart { area: chart.plotting_area().clone() }
    }

    /// Draws a line through `points`, or a dot if there is only one.
    pub(super) fn line(&self, points: &[Point], look: Look) {
        let stroke = look.colour.stroke_width(2 * PIXEL as u32);
        match points {
            [] => {}
            [only] => self.draw(&Circle::new(*only, 3 * PIXEL, look.colour.filled())),
            _ if look.is_reference => {
                let points = points.iter().copied();
                self.draw(&DashedPathElement::new(points, 6 * PIXEL, 4 * PIXEL, stroke));
            }
            _ => self.draw(&PathElement::new(points, stroke)),
        }
    }

    /// Fills the area inside `points` with a colour so pale that lines and other areas show through.
    pub(super) fn band(&self, points: Vec<Point>, look: Look) {
        if points.is_empty() {
            return;
        }
        self.draw(&Polygon::new(points, look.colour.mix(0.18)));
    }

    /// Draws a rectangle from corner to corner: filled if it is measured, pale with an edge if it is a reference.
    pub(super) fn bar(&self, (left, top): Point, (right, bottom): Point, look: Look) {
        let strength = if look.is_reference { 0.25 } else { 1.0 };
        self.draw(&Rectangle::new([(left, top), (right, bottom)], look.colour.mix(strength).filled()));
        if look.is_reference {
            let corners = [(left, top), (right, top), (right, bottom), (left, bottom), (left, top)];
            self.draw(&PathElement::new(corners, look.colour.stroke_width(PIXEL as u32)));
        }
    }

    /// Writes a text; `at` is the middle of this `side` of it.
    fn put(&self, text: &str, at: Point, style: &TextStyle<'_>, side: HPos) {
        self.area.draw_text(text, &style.pos(Pos::new(side, VPos::Center)), at).expect(DRAWN);
    }

    fn draw<E>(&self, element: &E)
    where
        for<'e> &'e E: PointCollection<'e, Point>,
        E: Drawable<SVGBackend<'a>>,
    {
        self.area.draw(element).expect(DRAWN);
    }
}

impl Chart<'_> {
    /// Position of a note that replaces the values.
    pub(super) fn middle(&self) -> Point {
        let (x, y) = self.area.get_pixel_range();
        (i32::midpoint(x.start, x.end), i32::midpoint(y.start, y.end))
    }

    /// Start of a bar at `y`: zero, or the left edge if the axis has no zero.
    pub(super) fn start(&self, y: f64) -> Point {
        let axis = self.area.as_coord_spec().x_spec();
        self.area.map_coordinate(&(axis.place(0.0).unwrap_or(axis.range.start), y))
    }

    /// Position of a pair of values, if both have a place.
    pub(super) fn point(&self, (x, y): (f64, f64)) -> Option<Point> {
        let axes = self.area.as_coord_spec();
        Some(self.area.map_coordinate(&(axes.x_spec().place(x)?, axes.y_spec().place(y)?)))
    }
}

const DRAWN: &str = "a string takes everything that is drawn";

/// Width of the longest of these texts.
fn room<'t>(texts: impl Iterator<Item = &'t str>) -> i32 {
    texts.map(text::width).max().unwrap_or(0).min(COLUMNS_MAX) as i32 * LETTER
}

fn font(pixels: i32) -> FontDesc<'static> {
    // The back end divides the size by this factor.
    FontDesc::new(FontFamily::Name(FONT), f64::from(pixels * PIXEL) * 1.24, FontStyle::Normal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn twenty_series_have_twenty_colours() {
        for count in 0..=20 {
            let colours: BTreeSet<_> =
                colours(count).into_iter().map(|RGBColor(r, g, b)| (r, g, b)).collect();
            assert_eq!(colours.len(), count);
        }
    }

    #[test]
    fn reference_shares_colour_of_previous_series() {
        let looks = looks([true, false, true, true, false].into_iter());
        let colours: Vec<_> = looks.iter().map(|look| look.colour).collect();
        assert_eq!(colours, [QUIET, DISTINCT[0], DISTINCT[0], DISTINCT[0], DISTINCT[1]]);
    }
}
