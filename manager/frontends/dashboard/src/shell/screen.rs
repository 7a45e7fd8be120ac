//! The screen of a terminal, and its HTML.

use avt::{Cell, Color, Observation, Observer, Pen, Row, Terminal};
use maud::{Markup, html};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

const COLUMNS: std::ops::RangeInclusive<u16> = 20..=300;
const ROWS: std::ops::RangeInclusive<u16> = 5..=100;
/// Of the rows that leave the screen between two frames, the browser gets the last ones.
const SCROLLED_ROWS_MAX: usize = 500;
/// Each character can add a row, so the terminal gets few at a time.
const PIECE_BYTES_MAX: usize = 128;
/// The manager has one thread, which Raft needs. So a flood of output gets a quarter of it.
const WORK_MAX: Duration = Duration::from_millis(4);
const PAUSE: Duration = Duration::from_millis(12);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) columns: u16,
    pub(super) rows: u16,
}

pub(super) struct Screen {
    terminal: Terminal,
    scrolled: ScrolledRows,
    /// The beginning of a character whose other bytes have not arrived yet.
    incomplete: Vec<u8>,
    /// The time of the terminal since the last pause.
    worked: Duration,
}

/// The browser keeps these rows above the screen.
#[derive(Default)]
struct ScrolledRows(VecDeque<Vec<Cell>>);

impl Default for Size {
    fn default() -> Size {
        Size {
            columns: 80,
            rows: 24,
        }
    }
}

impl Size {
    /// Reads a text such as `80x24`.
    pub(super) fn parse(text: &str) -> Option<Size> {
        let (columns, rows) = text.split_once('x')?;

        Some(Size {
            columns: columns
                .parse::<u16>()
                .ok()?
                .clamp(*COLUMNS.start(), *COLUMNS.end()),
            rows: rows.parse::<u16>().ok()?.clamp(*ROWS.start(), *ROWS.end()),
        })
    }
}

impl Observer for ScrolledRows {
    type Output = ();

    fn evicted(&mut self, _: &mut Observation<'_>, row: &Row) {
        if self.0.len() == SCROLLED_ROWS_MAX {
            self.0.pop_front();
        }
        self.0
            .push_back(without_trailing_blanks(row.cells(), 0).to_vec());
    }

    fn end(&mut self, _: &mut Observation<'_>) {}
}

impl Screen {
    pub(super) fn new() -> Screen {
        let Size { columns, rows } = Size::default();

        Screen {
            terminal: Terminal::new(columns.into(), rows.into()).expect("the size is not zero"),
            scrolled: ScrolledRows::default(),
            incomplete: Vec::new(),
            worked: Duration::ZERO,
        }
    }

    pub(super) fn resize(&mut self, size: Size) {
        self.terminal
            .resize_with(size.columns.into(), size.rows.into(), &mut self.scrolled);
    }

    pub(super) async fn write(&mut self, output: &[u8]) {
        // One escape sequence can repeat a character thousands of times.
        let sequences = output.split_inclusive(|it| *it == 0x1b);

        for piece in sequences.flat_map(|it| it.chunks(PIECE_BYTES_MAX)) {
            let start = Instant::now();
            let text = self.decode(piece);
            self.terminal.feed_with(text.as_str(), &mut self.scrolled);

            self.worked += start.elapsed();
            if self.worked >= WORK_MAX {
                self.worked = Duration::ZERO;
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    fn decode(&mut self, piece: &[u8]) -> String {
        let mut bytes = std::mem::take(&mut self.incomplete);
        bytes.extend_from_slice(piece);

        let last = bytes
            .utf8_chunks()
            .last()
            .map_or(&[][..], |it| it.invalid());
        if std::str::from_utf8(last).is_err_and(|it| it.error_len().is_none()) {
            self.incomplete = bytes.split_off(bytes.len() - last.len());
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Returns the screen, and the rows that have left it since the last frame.
    pub(super) fn take_frame(&mut self) -> String {
        let terminal = &self.terminal;
        let cursor = terminal.cursor();
        let scrolled = std::mem::take(&mut self.scrolled.0);

        let frame = html! {
            div data-application-keys[terminal.cursor_key_app_mode()]
                data-bracketed-paste[terminal.bracketed_paste_mode()] {
                div { @for cells in &scrolled { (row(cells, None)) } }
                div {
                    @for (number, it) in terminal.screen().visible_rows().enumerate() {
                        @let has_cursor = cursor.visible && cursor.row == number;
                        (row(it.cells(), has_cursor.then_some(cursor.col)))
                    }
                }
            }
        };
        frame.into_string()
    }
}

fn without_trailing_blanks(cells: &[Cell], length_min: usize) -> &[Cell] {
    let last = cells
        .iter()
        .rposition(|it| it.char() != ' ' || !it.pen().is_default());
    let length = last.map_or(0, |it| it + 1).max(length_min);
    &cells[..length.min(cells.len())]
}

fn row(cells: &[Cell], cursor: Option<usize>) -> Markup {
    let cells = without_trailing_blanks(cells, cursor.map_or(0, |it| it + 1));
    let (before, rest) = cells.split_at(cursor.unwrap_or(usize::MAX).min(cells.len()));
    let (at_cursor, after) = rest.split_at(rest.len().min(1));

    html! {
        p {
            (spans(before))
            @if !at_cursor.is_empty() { span.cursor { (spans(at_cursor)) } }
            (spans(after))
        }
    }
}

fn spans(cells: &[Cell]) -> Markup {
    html! {
        @for run in cells.chunk_by(|a, b| a.pen() == b.pen()) {
            // The second half of a wide character has no width.
            @let text: String = run.iter().filter(|it| it.width() > 0).map(Cell::char).collect();
            @let pen = run[0].pen();
            @if pen.is_default() { (text) } @else { span class=(classes(pen)) { (text) } }
        }
    }
}

/// Returns the classes in `style.css`.
fn classes(pen: &Pen) -> String {
    let colors = [("f", pen.foreground()), ("b", pen.background())];
    let colors = colors
        .into_iter()
        .filter_map(|(layer, it)| Some(format!("{layer}{}", basic_color(it?))));

    let styles = [
        ("bold", pen.is_bold()),
        ("underline", pen.is_underline()),
        ("inverse", pen.is_inverse()),
    ];
    let styles = styles.into_iter().filter(|(_, is_set)| *is_set);

    let all: Vec<String> = colors
        .chain(styles.map(|(name, _)| name.to_owned()))
        .collect();
    all.join(" ")
}

/// Returns the nearest of the eight basic colours, whose three bits are red, green and blue.
fn basic_color(color: Color) -> u8 {
    let bits =
        |[red, green, blue]: [bool; 3]| u8::from(red) | u8::from(green) << 1 | u8::from(blue) << 2;

    match color {
        Color::Indexed(index @ ..16) => index % 8,
        // A cube with six levels of each colour follows, and then shades of grey.
        Color::Indexed(index @ 16..232) => {
            let position = index - 16;
            bits([position / 36, position / 6 % 6, position % 6].map(|it| it >= 2))
        }
        Color::Indexed(index) => bits([index >= 240; 3]),
        Color::RGB(rgb) => bits([rgb.r, rgb.g, rgb.b].map(|it| it >= 128)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn output_becomes_escaped_html_even_if_a_character_is_split() {
        let mut screen = Screen::new();
        for byte in "<b>\x1b[1;31mgrün\x1b[0m".bytes() {
            screen.write(&[byte]).await;
        }

        let row =
            r#"<p>&lt;b&gt;<span class="f1 bold">grün</span><span class="cursor"> </span></p>"#;
        assert!(screen.take_frame().contains(row));
    }

    #[tokio::test]
    async fn a_flood_keeps_a_limited_number_of_rows_and_sends_them_once() {
        let mut screen = Screen::new();
        screen.write("x\x1b[65535b\r\n".repeat(3).as_bytes()).await;

        let mut rows = || screen.take_frame().matches("<p>").count();
        assert_eq!(rows(), SCROLLED_ROWS_MAX + 24);
        assert_eq!(rows(), 24);
    }
}
