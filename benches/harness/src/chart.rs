//! Bar charts as SVG files, with two panels in each row.

use std::path::Path;

use plotters::{
    backend::SVGBackend,
    drawing::IntoDrawingArea,
    element::{Rectangle, Text},
    style::{
        Color, RGBColor, TextStyle, WHITE,
        text_anchor::{HPos, Pos, VPos},
    },
};

use crate::Outcome;

/// One result in a panel.
#[derive(Debug)]
pub struct Bar {
    /// Text before the bar.
    pub label: String,
    /// Length, relative to the other bars of the panel.
    pub value: f64,
    /// Text after the bar.
    pub written: String,
    /// One of the colours of this module.
    pub colour: RGBColor,
}

/// Draws panels, each of which has a title and bars.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn draw(panels: &[(&str, Vec<Bar>)], file: &Path) -> Outcome<()> {
    let text =
        |size: i32, at: HPos| TextStyle::from(("sans-serif", size)).pos(Pos::new(at, VPos::Center));
    let rows = panels.chunks(2).map(|row| {
        let bars = row.iter().map(|(_, bars)| bars.len()).max().unwrap_or(0);
        (row, TITLE + bars as i32 * ROW + MARGIN)
    });
    let height = rows.clone().map(|(_, height)| height).sum::<i32>() + MARGIN;
    let size = (u32::try_from(2 * (PANEL + MARGIN))?, u32::try_from(height)?);
    let area = SVGBackend::new(file, size).into_drawing_area();
    area.fill(&WHITE)?;
    let mut top = MARGIN;
    for (row, height) in rows {
        for ((title, bars), left) in row.iter().zip([MARGIN, MARGIN + PANEL]) {
            area.draw(&Text::new(*title, (left, top + 12), text(16, HPos::Left)))?;
            let longest = bars.iter().map(|bar| bar.value).fold(0.0, f64::max);
            for (place, bar) in (0..).zip(bars) {
                let (x, y) = (left + LABELS, top + TITLE + place * ROW);
                let length = (bar.value / longest * f64::from(PANEL - LABELS - VALUES)) as i32;
                let (end, middle) = (x + length.max(1), y + BAR / 2);
                area.draw(&Text::new(
                    &*bar.label,
                    (x - 6, middle),
                    text(14, HPos::Right),
                ))?;
                area.draw(&Rectangle::new(
                    [(x, y), (end, y + BAR)],
                    bar.colour.filled(),
                ))?;
                area.draw(&Text::new(
                    &*bar.written,
                    (end + 5, middle),
                    text(14, HPos::Left),
                ))?;
            }
        }
        top += height;
    }
    Ok(area.present()?)
}

/// Colour of the subject of a chart.
pub const ORANGE: RGBColor = RGBColor(0xd9, 0x5f, 0x0e);
/// Colour of a variant of the subject.
pub const LIGHT_ORANGE: RGBColor = RGBColor(0xfd, 0xae, 0x6b);
/// Colour of the alternatives.
pub const BLUE: RGBColor = RGBColor(0x31, 0x82, 0xbd);
/// Colour of baselines without RPC.
pub const GREY: RGBColor = RGBColor(0xbd, 0xbd, 0xbd);

// Widths in pixels.
const PANEL: i32 = 520;
const LABELS: i32 = 220;
const VALUES: i32 = 80;
const MARGIN: i32 = 8;
// Heights in pixels.
const TITLE: i32 = 28;
const ROW: i32 = 20;
const BAR: i32 = 14;
