//! Draws horizontal bar charts on a linear scale, with a legend and the value beside each bar.

use std::path::Path;

use plotters::{
    prelude::{IntoDrawingArea, RGBColor, Rectangle, SVGBackend, Text},
    style::{
        Color, IntoFont, TextStyle, WHITE,
        text_anchor::{HPos, Pos, VPos},
    },
};

use crate::Error;

// The Okabe-Ito palette, whose colours stay distinct with colour blindness.
pub(super) const BLUE: RGBColor = RGBColor(0, 114, 178);
pub(super) const ORANGE: RGBColor = RGBColor(230, 159, 0);
pub(super) const GREEN: RGBColor = RGBColor(0, 158, 115);
const INK: RGBColor = RGBColor(30, 36, 44);
const GREY: RGBColor = RGBColor(90, 98, 108);

// The layout, in pixels.
const WIDTH: i32 = 860;
const MARGIN: i32 = 16;
const LEGEND_Y: i32 = 70;
const PANELS_Y: i32 = 84;
const PANEL_GAP: i32 = 16;
const ROW_HEIGHT: i32 = 26;
/// The room for the value beside the longest bar.
const VALUE_WIDTH: i32 = 70;
/// An estimate for the legend and the labels. The viewer chooses the font, so text cannot be
/// measured.
const CHARACTER_WIDTH: i32 = 7;

/// An entry of the legend.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Series {
    pub(super) name: &'static str,
    pub(super) colour: RGBColor,
}

#[derive(Debug)]
pub(super) struct Bar {
    pub(super) label: String,
    pub(super) value: f64,
    /// The formatted value.
    pub(super) text: String,
    pub(super) series: Series,
}

/// Bars that stand close together.
#[derive(Debug)]
pub(super) struct Panel {
    pub(super) heading: Option<&'static str>,
    pub(super) bars: Vec<Bar>,
}

#[derive(Debug)]
pub(super) struct Chart {
    pub(super) title: String,
    pub(super) subtitle: &'static str,
    pub(super) panels: Vec<Panel>,
}

impl Chart {
    /// Writes the chart as an SVG file.
    pub(super) fn draw(&self, file: &Path) -> Result<(), Error> {
        let height = PANELS_Y + self.panels.iter().map(Panel::height).sum::<i32>() + MARGIN;
        let root = SVGBackend::new(file, (WIDTH as u32, height as u32)).into_drawing_area();
        root.fill(&WHITE)?;
        root.draw(&Text::new(&*self.title, (MARGIN, 22), style(21, INK, HPos::Left)))?;
        root.draw(&Text::new(self.subtitle, (MARGIN, 45), style(16, GREY, HPos::Left)))?;

        let mut x = MARGIN;
        for Series { name, colour } in self.legend() {
            root.draw(&Rectangle::new(
                [(x, LEGEND_Y - 7), (x + 12, LEGEND_Y + 5)],
                colour.filled(),
            ))?;
            root.draw(&Text::new(name, (x + 18, LEGEND_Y), style(16, INK, HPos::Left)))?;
            x += 36 + CHARACTER_WIDTH * name.len() as i32;
        }

        let bar_x = self.bar_x();
        let mut y = PANELS_Y + ROW_HEIGHT / 2;
        for panel in &self.panels {
            y += PANEL_GAP;
            if let Some(heading) = panel.heading {
                root.draw(&Text::new(heading, (bar_x, y), style(19, INK, HPos::Left)))?;
                y += ROW_HEIGHT;
            }

            for bar in &panel.bars {
                let end = bar_x + self.length(bar);
                root.draw(&Text::new(&*bar.label, (bar_x - 8, y), style(16, INK, HPos::Right)))?;
                root.draw(&Rectangle::new(
                    [(bar_x, y - 9), (end, y + 9)],
                    bar.series.colour.filled(),
                ))?;
                root.draw(&Text::new(&*bar.text, (end + 6, y), style(16, INK, HPos::Left)))?;
                y += ROW_HEIGHT;
            }
        }

        Ok(root.present()?)
    }

    fn bars(&self) -> impl Iterator<Item = &Bar> {
        self.panels.iter().flat_map(|panel| &panel.bars)
    }

    /// The left end of the bars, which leaves room for the longest label.
    fn bar_x(&self) -> i32 {
        let longest = self.bars().map(|bar| bar.label.len()).max().unwrap_or(0);
        2 * MARGIN + CHARACTER_WIDTH * longest as i32
    }

    /// The length of a bar. Even the shortest bar is wide enough to show its colour.
    fn length(&self, bar: &Bar) -> i32 {
        let highest = self.bars().map(|bar| bar.value).fold(0.0, f64::max);
        let longest = f64::from(WIDTH - MARGIN - VALUE_WIDTH - self.bar_x());
        ((bar.value / highest * longest).round() as i32).max(2)
    }

    /// Returns each series once, in the order of its first bar.
    fn legend(&self) -> Vec<Series> {
        let mut legend = Vec::new();
        for bar in self.bars() {
            if !legend.contains(&bar.series) {
                legend.push(bar.series);
            }
        }
        legend
    }
}

impl Panel {
    fn height(&self) -> i32 {
        let rows = usize::from(self.heading.is_some()) + self.bars.len();
        PANEL_GAP + ROW_HEIGHT * rows as i32
    }
}

fn style(size: i32, colour: RGBColor, horizontal: HPos) -> TextStyle<'static> {
    ("sans-serif", size).into_font().color(&colour).pos(Pos::new(horizontal, VPos::Center))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_of_all_panels_are_proportional_and_always_visible() {
        let series = Series { name: "", colour: BLUE };
        let bar = |value| Bar { label: String::new(), value, text: String::new(), series };
        let panels = [0.1, 500.0, 1000.0]
            .map(|value| Panel { heading: None, bars: vec![bar(value)] })
            .into();
        let chart = Chart { title: String::new(), subtitle: "", panels };
        let lengths: Vec<_> = chart.bars().map(|bar| chart.length(bar)).collect();
        assert_eq!(lengths, [2, 371, 742]);
    }
}
