//! Plots messages against staleness as an SVG, with published results and the challenges' limits.

use std::ops::Range;
use std::path::Path;

use plotters::coord::Shift;
use plotters::coord::combinators::WithKeyPoints;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::labels::{Area, place};
use super::measure::Error;
use super::staleness::{Point, label};

const SIZE: (u32, u32) = (960, 640);
const FONT: &str = "sans-serif";
const LABEL_PX: i32 = 17;
/// An upper bound on the width of a letter, in pixels. The exact width depends on the font.
const LETTER_PX: f64 = 7.6;
/// The minimum ranges of the axes.
const MEDIAN_AXIS_MS: Range<f64> = 60.0..2000.0;
const MESSAGE_AXIS: Range<f64> = 0.2..40.0;
/// The radii of the marks, in pixels.
const CURVE_RADIUS: i32 = 4;
const DEFAULT_RADIUS: i32 = 7;
const PUBLISHED_RADIUS: i32 = 6;
/// The space beside and above a label, in pixels.
const HORIZONTAL_PADDING: f64 = 6.0;
const VERTICAL_PADDING: f64 = 4.0;

/// Published results: median in ms, messages per operation, name.
const PUBLISHED: [(f64, f64, &str); 3] = [
    (84.0, 11.79, "lowest latency published"),
    (333.0, 7.75, "best published for 3d"),
    (764.0, 1.92, "best published for 3e"),
];
/// The challenges' limits: median in ms, messages per operation, label.
const LIMITS: [(f64, f64, &str); 2] =
    [(400.0, 30.0, "limit of 3d: 30, 400 ms"), (1000.0, 20.0, "limit of 3e: 20, 1000 ms")];

const OURS: RGBColor = RGBColor(0, 92, 175);
const DEFAULT: RGBColor = RGBColor(214, 69, 0);
const OTHERS: RGBColor = RGBColor(90, 90, 90);
const LIMIT: RGBColor = RGBColor(140, 110, 60);
const GRID: RGBColor = RGBColor(232, 232, 232);

/// Plots the points and writes the SVG to `path`.
pub(crate) fn draw(points: &[Point], path: &Path) -> Result<(), Error> {
    let area = SVGBackend::new(path, SIZE).into_drawing_area();
    area.fill(&WHITE)?;
    draw_chart(points, &area)?;
    area.present()?;
    Ok(())
}

/// Draws the axes, the limits, the marks and their labels.
fn draw_chart(points: &[Point], area: &DrawingArea<SVGBackend<'_>, Shift>) -> Result<(), Error> {
    let axes = Axes::covering(points);
    let mut chart = draw_axes(&axes, area)?;

    let limit_lines = LIMITS.map(|(x, y, _)| [(axes.medians.start, y), (x, y), (x, axes.messages.start)]);
    let curve: Vec<_> = points.iter().filter(|point| point.max_staleness_ms.is_some()).map(position).collect();
    chart.draw_series(limit_lines.map(|corners| PathElement::new(corners, LIMIT)))?;
    chart.draw_series([PathElement::new(curve.clone(), OURS.stroke_width(2))])?;
    draw_marks(&mut chart, points, &curve)?;

    let to_pixels = |position: Position| {
        let (x, y) = chart.backend_coord(&position);
        (f64::from(x), f64::from(y))
    };
    for label in arrange_labels(marks(points), &curve, &limit_lines, to_pixels) {
        label.draw(area)?;
    }
    Ok(())
}

type LogAxis = WithKeyPoints<LogCoord<f64>>;
type LogChart<'area, 'svg> = ChartContext<'area, SVGBackend<'svg>, Cartesian2d<LogAxis, LogAxis>>;

fn log_axis(range: &Range<f64>) -> LogAxis {
    range.clone().log_scale().with_key_points(round_numbers(range.start, range.end))
}

/// Draws the caption, the axes and the grid, and returns the empty chart.
fn draw_axes<'area, 'svg>(
    axes: &Axes,
    area: &'area DrawingArea<SVGBackend<'svg>, Shift>,
) -> Result<LogChart<'area, 'svg>, Error> {
    let mut chart = ChartBuilder::on(area)
        .caption("Messages against latency: broadcast, 25 nodes, 100 ms, 100 operations a second", (FONT, 19))
        .margin(16)
        .x_label_area_size(48)
        .y_label_area_size(62)
        .build_cartesian_2d(log_axis(&axes.medians), log_axis(&axes.messages))?;
    chart
        .configure_mesh()
        .bold_line_style(GRID)
        .light_line_style(TRANSPARENT)
        .x_desc("median stable latency, ms")
        .y_desc("server messages per operation")
        .axis_desc_style((FONT, 16))
        .label_style((FONT, LABEL_PX))
        .x_label_formatter(&|x| format!("{x}"))
        .y_label_formatter(&|y| format!("{y}"))
        .draw()?;
    Ok(chart)
}

/// Marks the points of the curve, the default setting and the published results.
fn draw_marks(chart: &mut LogChart<'_, '_>, points: &[Point], curve: &[Position]) -> Result<(), Error> {
    let defaults = points.iter().filter(|point| point.max_staleness_ms.is_none()).map(position);
    chart.draw_series(curve.iter().map(|center| Circle::new(*center, CURVE_RADIUS, OURS.filled())))?;
    chart.draw_series(defaults.map(|center| Circle::new(center, DEFAULT_RADIUS, DEFAULT.filled())))?;
    chart.draw_series(PUBLISHED.map(|(x, y, _)| Cross::new((x, y), PUBLISHED_RADIUS, OTHERS.stroke_width(2))))?;
    Ok(())
}

/// A place in the chart: the median in ms, and the messages per operation.
type Position = (f64, f64);

fn position(point: &Point) -> Position {
    (point.median_ms, point.messages_per_op)
}

/// The ranges of the axes.
struct Axes {
    medians: Range<f64>,
    messages: Range<f64>,
}

impl Axes {
    /// Widens the minimum ranges to include all points, with a margin below them and to their right.
    fn covering(points: &[Point]) -> Self {
        const RIGHT_MARGIN_FACTOR: f64 = 1.35;
        const BOTTOM_MARGIN_FACTOR: f64 = 0.9;

        let mut medians = MEDIAN_AXIS_MS;
        let mut messages = MESSAGE_AXIS;
        for point in points {
            // A logarithmic axis cannot reach zero.
            let x = point.median_ms.max(1.0);
            let y = point.messages_per_op.max(0.01);
            medians = medians.start.min(x)..medians.end.max(x * RIGHT_MARGIN_FACTOR);
            messages = messages.start.min(y * BOTTOM_MARGIN_FACTOR)..messages.end.max(y);
        }
        Self { medians, messages }
    }
}

/// A result in the chart that needs a label.
struct Mark {
    position: Position,
    name: String,
    color: RGBColor,
}

/// Returns all marks, in the order in which their labels get to choose a place.
fn marks(points: &[Point]) -> Vec<Mark> {
    let mut defaults = Vec::new();
    let mut curve = Vec::new();
    for point in points {
        match point.max_staleness_ms {
            None => defaults.push(Mark { position: position(point), name: "default".to_owned(), color: DEFAULT }),
            Some(ms) => curve.push(Mark { position: position(point), name: label(ms), color: OURS }),
        }
    }
    let published = PUBLISHED.map(|(x, y, name)| Mark { position: (x, y), name: name.to_owned(), color: OTHERS });
    defaults.into_iter().chain(published).chain(curve).collect()
}

/// A text and its place in the picture.
struct PlacedLabel {
    text: String,
    color: RGBColor,
    bounds: Area,
    anchor: HPos,
}

impl PlacedLabel {
    /// Places the name of a limit inside its upper right corner.
    fn in_corner(name: &str, (right, top): (f64, f64)) -> Self {
        let (width, height) = extent(name);
        let bounds = Area { left: right - width - HORIZONTAL_PADDING, top: top + VERTICAL_PADDING, width, height };
        Self { text: name.to_owned(), color: LIMIT, bounds, anchor: HPos::Right }
    }

    /// Places the name of a mark next to the mark's pixel, where it overlaps `taken` the least.
    fn beside(mark: Mark, (x, y): (f64, f64), taken: &[Area]) -> Self {
        let bounds = place((x, y), extent(&mark.name), taken);
        // Anchor the label at the side that faces its point, so that the gap does not depend on the font.
        let anchor = if bounds.left >= x {
            HPos::Left
        } else if bounds.left + bounds.width <= x {
            HPos::Right
        } else {
            HPos::Center
        };
        Self { text: mark.name, color: mark.color, bounds, anchor }
    }

    fn draw(&self, area: &DrawingArea<SVGBackend<'_>, Shift>) -> Result<(), Error> {
        let Area { left, top, width, height } = self.bounds;
        let x = match self.anchor {
            HPos::Left => left,
            HPos::Center => left + width / 2.0,
            HPos::Right => left + width,
        };
        let style = (FONT, LABEL_PX).into_font().color(&self.color).pos(Pos::new(self.anchor, VPos::Center));
        area.draw_text(&self.text, &style, (round_to_pixel(x), round_to_pixel(top + height / 2.0)))?;
        Ok(())
    }
}

/// Labels the limits and the marks. The label of a mark avoids all lines, all marks and the earlier labels.
fn arrange_labels(
    marks: Vec<Mark>,
    curve: &[Position],
    limit_lines: &[[Position; 3]],
    to_pixels: impl Fn(Position) -> (f64, f64),
) -> Vec<PlacedLabel> {
    let mut labels = Vec::from(LIMITS.map(|(x, y, name)| PlacedLabel::in_corner(name, to_pixels((x, y)))));

    let curve_pixels: Vec<_> = curve.iter().copied().map(&to_pixels).collect();
    let mut taken = cover_line(&curve_pixels);
    taken.extend(marks.iter().map(|mark| Area::around(to_pixels(mark.position), DEFAULT_RADIUS.into())));
    taken.extend(limit_lines.iter().flat_map(|corners| cover_line(&corners.map(&to_pixels))));
    taken.extend(labels.iter().map(|label| label.bounds));

    for mark in marks {
        let pixel = to_pixels(mark.position);
        let label = PlacedLabel::beside(mark, pixel, &taken);
        taken.push(label.bounds);
        labels.push(label);
    }
    labels
}

/// Returns the width and the height of a label, in pixels.
fn extent(text: &str) -> (f64, f64) {
    let letters = u32::try_from(text.chars().count()).unwrap_or(u32::MAX);
    (f64::from(letters) * LETTER_PX + HORIZONTAL_PADDING, f64::from(LABEL_PX))
}

/// Covers a polyline with small rectangles, so that labels can avoid it.
fn cover_line(corners: &[(f64, f64)]) -> Vec<Area> {
    const STEPS: u32 = 100;
    let mut areas = Vec::new();
    for (&(from_x, from_y), &(to_x, to_y)) in corners.iter().zip(corners.iter().skip(1)) {
        for step in 0..STEPS {
            let fraction = f64::from(step) / f64::from(STEPS);
            let center = (from_x + (to_x - from_x) * fraction, from_y + (to_y - from_y) * fraction);
            areas.push(Area::around(center, 1.0));
        }
    }
    areas
}

/// Returns the axis ticks within the bounds: 1, 2 and 5 times each power of ten.
fn round_numbers(from: f64, to: f64) -> Vec<f64> {
    const POWERS: Range<i32> = -3..6;
    // Parsing yields the float that is closest to each decimal, so no label shows a rounding error.
    let tick = |digit, power| format!("{digit}e{power}").parse().expect("the text is a float");
    let ticks = POWERS.flat_map(|power| [1, 2, 5].map(|digit| tick(digit, power)));
    ticks.filter(|number| (from..=to).contains(number)).collect()
}

#[expect(clippy::cast_possible_truncation, reason = "the pixel coordinates are small")]
fn round_to_pixel(pixel: f64) -> i32 {
    pixel.round() as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axes_are_marked_at_round_numbers() {
        assert_eq!(round_numbers(0.2, 40.0), [0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0]);
    }

    #[test]
    fn the_plot_labels_every_point() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("plot.svg");
        let point =
            |max_staleness_ms, median_ms, messages_per_op| Point { max_staleness_ms, median_ms, messages_per_op };
        draw(&[point(Some(0), 80.0, 12.0), point(Some(1700), 800.0, 0.3), point(None, 300.0, 1.0)], &path)
            .expect("the plot is written");
        let svg = std::fs::read_to_string(path).expect("the plot was just written");
        for name in ["1700 ms", "default", "best published for 3d", "limit of 3e: 20, 1000 ms"] {
            assert!(svg.contains(name), "{name}");
        }
    }
}
