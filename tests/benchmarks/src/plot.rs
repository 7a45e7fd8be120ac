//! Draws results as SVG: a bar for each median, and a dot for each sample.

use super::results::{Results, Row};

const COLORS: [&str; 3] = ["#2b7bba", "#e08a1e", "#8a8a8a"];
const PANEL_WIDTH: usize = 380;
const BAR_WIDTH_MAX: f64 = 270.0;
const LINE_HEIGHT: usize = 16;
const PANEL_HEIGHT: usize = (COLORS.len() + 2) * LINE_HEIGHT;
const LEGEND_HEIGHT: usize = 52;

impl Results {
    pub(super) fn plot(&self) -> String {
        let width = 2 * PANEL_WIDTH;
        let height = LEGEND_HEIGHT + self.rows.len().div_ceil(2) * PANEL_HEIGHT;
        let mut svg = format!(
            r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}"
font-family="sans-serif" font-size="12"><rect width="100%" height="100%" fill="#fff"/>"##
        );
        let cells = self.rows.iter().take(1).flat_map(|it| &it.cells);
        for ((cell, color), x) in cells.zip(COLORS).zip((10..).step_by(width / COLORS.len())) {
            let column = &cell.column;
            svg += &format!(r#"<text x="{x}" y="22" fill="{color}">■ {column}</text>"#);
        }
        for (position, row) in self.rows.iter().enumerate() {
            let x = 10 + position % 2 * PANEL_WIDTH;
            let y = LEGEND_HEIGHT + position / 2 * PANEL_HEIGHT;
            svg += &format!("\n<g transform=\"translate({x} {y})\">{}</g>", panel(row));
        }
        svg + "</svg>\n"
    }
}

fn panel(row: &Row) -> String {
    let max = row
        .cells
        .iter()
        .flat_map(|it| &it.samples)
        .copied()
        .fold(1e-9, f64::max);
    let length = |value: f64| (value.max(0.0) / max * BAR_WIDTH_MAX).round();
    let mut svg = format!(r#"<text font-weight="bold">{}</text>"#, row.name);
    for ((cell, color), y) in row.cells.iter().zip(COLORS).zip((8..).step_by(LINE_HEIGHT)) {
        let width = length(cell.median());
        let label = row.unit.format(cell.median());
        svg += &format!(r#"<rect y="{y}" width="{width}" height="12" fill="{color}"/>"#);
        for sample in &cell.samples {
            svg += &format!(r#"<circle cx="{}" cy="{}" r="2"/>"#, length(*sample), y + 6);
        }
        let x = length(cell.samples.iter().copied().fold(0.0, f64::max)) + 8.0;
        svg += &format!(r#"<text x="{x}" y="{}">{label}</text>"#, y + 10);
    }
    svg
}
