//! Draws line charts as standalone SVG.

use super::format::number;
use anyhow::Result;
use plotters::coord::Shift;
use plotters::coord::ranged1d::{AsRangedCoord, ValueFormatter};
use plotters::prelude::*;
use std::ops::Range;

const SIZE: (u32, u32) = (640, 420);
const PADDING: f64 = 1.15;
/// A series with more points is a thin line without marks.
const MARKED_POINTS_MAX: usize = 50;
const TEXT: RGBColor = RGBColor(31, 35, 40);
const MUTED: RGBColor = RGBColor(89, 99, 110);
const GRID: RGBColor = RGBColor(226, 230, 234);
/// From Okabe and Ito's palette for colour-blind readers.
const PALETTE: [RGBColor; 6] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(230, 159, 0),
    RGBColor(86, 180, 233),
];

type Canvas<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// A chart with at least one point. Coordinates on a logarithmic axis are positive.
pub struct LineChart {
    pub file_stem: &'static str,
    pub title: String,
    pub subtitle: String,
    pub x_label: &'static str,
    pub x_scale: Scale,
    pub y_label: &'static str,
    pub y_scale: Scale,
    /// The y of a dashed horizontal line.
    pub limit: Option<f64>,
    pub series: Vec<Series>,
}

#[derive(Clone, Copy)]
pub enum Scale {
    Linear,
    Logarithmic,
}

pub struct Series {
    pub name: String,
    pub points: Vec<(f64, f64)>,
}

impl LineChart {
    pub fn render(&self) -> Result<String> {
        let mut svg = String::new();
        let canvas = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        canvas.fill(&WHITE)?;
        self.draw_header(&canvas)?;
        let x = padded_range(self.points().map(|(x, _)| x));
        let y = padded_range(self.points().map(|(_, y)| y).chain(self.limit));
        let log = |range: &Range<f64>| range.clone().log_scale().with_key_points(log_ticks(range));
        let time = 0.0..x.end / PADDING;
        match (self.x_scale, self.y_scale) {
            (Scale::Linear, Scale::Linear) => self.draw_plot(&canvas, time, 0.0..y.end)?,
            (Scale::Linear, Scale::Logarithmic) => self.draw_plot(&canvas, time, log(&y))?,
            (Scale::Logarithmic, Scale::Linear) => self.draw_plot(&canvas, log(&x), 0.0..y.end)?,
            (Scale::Logarithmic, Scale::Logarithmic) => {
                self.draw_plot(&canvas, log(&x), log(&y))?
            }
        }
        canvas.present()?;
        drop(canvas);
        // Plotters escapes markup in text, but XML also forbids most control characters.
        Ok(svg.replace(|c: char| c.is_control() && c != '\n', " "))
    }

    fn points(&self) -> impl Iterator<Item = (f64, f64)> {
        self.series
            .iter()
            .flat_map(|series| series.points.iter().copied())
    }

    fn draw_header(&self, canvas: &Canvas) -> Result<()> {
        canvas.draw_text(&self.title, &font(22, &TEXT), (20, 18))?;
        canvas.draw_text(&self.subtitle, &font(16, &MUTED), (20, 44))?;
        let mut x = 26;
        for (series, color) in self.series.iter().zip(PALETTE.iter().cycle()) {
            canvas.draw(&Circle::new((x, 77), 5, color.filled()))?;
            canvas.draw_text(&series.name, &font(17, &TEXT), (x + 11, 71))?;
            x += 36 + 8 * series.name.chars().count() as i32;
        }
        Ok(())
    }

    fn draw_plot<X, Y>(&self, canvas: &Canvas, x_axis: X, y_axis: Y) -> Result<()>
    where
        X: AsRangedCoord<Value = f64, CoordDescType: ValueFormatter<f64>>,
        Y: AsRangedCoord<Value = f64, CoordDescType: ValueFormatter<f64>>,
    {
        let mut plot = ChartBuilder::on(canvas)
            .margin(16)
            .margin_top(100)
            .margin_right(32)
            .x_label_area_size(46)
            .y_label_area_size(84)
            .build_cartesian_2d(x_axis, y_axis)?;
        plot.configure_mesh()
            .x_desc(self.x_label)
            .y_desc(self.y_label)
            .x_label_formatter(&|x| number(*x))
            .y_label_formatter(&|y| number(*y))
            .y_labels(8)
            .max_light_lines(0)
            .light_line_style(TRANSPARENT)
            .bold_line_style(GRID)
            .axis_style(GRID)
            .label_style(font(16, &MUTED))
            .draw()?;
        if let Some(y) = self.limit {
            let x = plot.x_range();
            plot.draw_series(DashedLineSeries::new(
                [(x.start, y), (x.end, y)],
                6,
                4,
                MUTED.into(),
            ))?;
        }
        for (series, color) in self.series.iter().zip(PALETTE.iter().cycle()) {
            let (width, point_size) = match series.points.len() > MARKED_POINTS_MAX {
                true => (1, 0),
                false => (2, 4),
            };
            let style = color.filled().stroke_width(width);
            let line = LineSeries::new(series.points.iter().copied(), style);
            plot.draw_series(line.point_size(point_size))?;
        }
        Ok(())
    }
}

fn font(size: u32, color: &RGBColor) -> TextStyle<'static> {
    ("sans-serif", size).into_font().color(color)
}

fn padded_range(values: impl Iterator<Item = f64>) -> Range<f64> {
    let (min, max) = values.fold((f64::MAX, f64::MIN), |(min, max), value| {
        (min.min(value), max.max(value))
    });
    min / PADDING..max * PADDING
}

/// The powers of ten in `range`, with 2 and 5 in between if there is room.
fn log_ticks(range: &Range<f64>) -> Vec<f64> {
    let multiples: &[f64] = if range.end / range.start < 500.0 {
        &[1.0, 2.0, 5.0]
    } else {
        &[1.0]
    };
    (-2..10)
        .flat_map(|exponent| {
            multiples
                .iter()
                .map(move |multiple| multiple * 10_f64.powi(exponent))
        })
        .filter(|tick| range.contains(tick))
        .collect()
}
