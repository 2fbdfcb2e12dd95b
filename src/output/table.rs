//! Tables, and the one rule by which they fit a terminal. A pipe and `--wide` get every column, uncut.

use comfy_table::{ContentArrangement, Table, presets};
use console::{Alignment, measure_text_width, pad_str};
use riftmesh_base::text::printable;

use super::terminal::{fit, fitted_size};
use super::{Colour, paint, print_line};

const GAP: usize = 2;
/// Spare columns leave this much room for each [`Column::Cut`].
const CUT_WIDTH_MIN: usize = 20;
/// In an uncut table, a wider cell shifts only the rest of its own row and does not stretch the others.
const ALIGNED_WIDTH_MAX: usize = 64;
const HINT: &str = "--wide shows the rest";

/// A column's title, and what happens to the column on a terminal.
#[derive(Debug, Clone, Copy)]
pub enum Column<'a> {
    /// Always shown whole.
    Whole(&'a str),
    /// Free text, which is cut to the room that is left, and left out if it is empty in all rows.
    Cut(&'a str),
    /// Shown if there is room, the lowest rank first. It is left out if all its cells are empty, `-` or `0`.
    Spare(&'a str, u8),
    /// Like a spare column, but shown only if the whole table fits uncut.
    Wide(&'a str),
}

impl<'a> From<&'a str> for Column<'a> {
    fn from(title: &'a str) -> Self {
        Self::Whole(title)
    }
}

impl<'a> Column<'a> {
    fn title(self) -> &'a str {
        let (Self::Whole(title) | Self::Cut(title) | Self::Spare(title, _) | Self::Wide(title)) =
            self;
        title
    }

    fn is_wanted<'b>(self, mut cells: impl Iterator<Item = &'b str>) -> bool {
        match self {
            Self::Whole(_) => true,
            Self::Cut(_) => cells.any(|cell| !cell.is_empty()),
            Self::Spare(..) | Self::Wide(_) => cells.any(|cell| !["", "-", "0"].contains(&cell)),
        }
    }
}

pub fn table<'a>(
    header: &[impl Into<Column<'a>> + Copy],
    rows: impl IntoIterator<Item = Vec<String>>,
) {
    for line in table_lines(header, rows) {
        print_line(&line);
    }
}

/// Formats a table without borders for stdout.
pub fn table_lines<'a>(
    header: &[impl Into<Column<'a>> + Copy],
    rows: impl IntoIterator<Item = Vec<String>>,
) -> Vec<String> {
    let header: Vec<_> = header.iter().map(|column| (*column).into()).collect();
    table_within(&header, rows, fitted_size().map(|size| size.columns))
}

/// Formats a table for a terminal that is `room` characters wide, or whole. Only whole columns can exceed the room.
pub fn table_within(
    header: &[Column<'_>],
    rows: impl IntoIterator<Item = Vec<String>>,
    room: Option<usize>,
) -> Vec<String> {
    // Cells hold untrusted text, such as names and reasons.
    let escape = |row: Vec<String>| row.iter().map(|cell| printable(cell).into()).collect();
    let titles = header.iter().map(|column| column.title().to_owned());
    let mut cells: Vec<Vec<String>> = vec![titles.collect()];
    cells.extend(rows.into_iter().map(escape));
    let Some(room) = room else {
        return align(&cells, ALIGNED_WIDTH_MAX);
    };
    let wanted = wanted_columns(header, &cells);
    let shown = fit_columns(wanted.clone(), room);
    let cut = |row: &Vec<String>| {
        let cells = shown.iter().map(|one| fit(&row[one.index], one.width));
        cells.collect()
    };
    let mut lines = align(&cells.iter().map(cut).collect::<Vec<_>>(), room);
    if total_width(&shown) < total_width(&wanted) {
        lines.push(paint(Colour::Dim, HINT));
    }
    lines
}

#[derive(Debug, Clone, Copy)]
struct SizedColumn<'a> {
    column: Column<'a>,
    index: usize,
    width: usize,
}

impl SizedColumn<'_> {
    fn is_cut(&self) -> bool {
        matches!(self.column, Column::Cut(_))
    }

    fn rank(&self) -> Option<u8> {
        match self.column {
            Column::Spare(_, rank) => Some(rank),
            _ => None,
        }
    }

    fn reserved_width(&self) -> usize {
        match self.is_cut() {
            true => self.width.min(CUT_WIDTH_MIN),
            false => self.width,
        }
    }
}

/// Returns the columns that a terminal of any width would show. The first row of `cells` has the titles.
fn wanted_columns<'a>(header: &[Column<'a>], cells: &[Vec<String>]) -> Vec<SizedColumn<'a>> {
    let columns = header.iter().enumerate().filter_map(|(index, &column)| {
        let cells = || cells.iter().map(|row| row[index].as_str());
        column.is_wanted(cells().skip(1)).then(|| SizedColumn {
            column,
            index,
            width: cells().map(measure_text_width).max().unwrap_or(0),
        })
    });
    columns.collect()
}

fn fit_columns(mut columns: Vec<SizedColumn<'_>>, room: usize) -> Vec<SizedColumn<'_>> {
    if total_width(&columns) > room {
        columns.retain(|one| !matches!(one.column, Column::Wide(_)));
    }
    columns.sort_by_key(SizedColumn::rank);
    let mut used = 0;
    columns.retain(|one| {
        let is_shown = one.rank().is_none() || used + one.reserved_width() <= room;
        if is_shown {
            used += one.reserved_width() + GAP;
        }
        is_shown
    });
    columns.sort_by_key(|one| one.index);
    for _ in room..total_width(&columns) {
        let can_shrink = |one: &&mut SizedColumn<'_>| {
            one.is_cut() && one.width > measure_text_width(one.column.title())
        };
        let shrinkable = columns.iter_mut().filter(can_shrink);
        match shrinkable.max_by_key(|one| one.width) {
            Some(widest) => widest.width -= 1,
            None => break,
        }
    }
    columns
}

fn total_width(columns: &[SizedColumn<'_>]) -> usize {
    let padded: usize = columns.iter().map(|one| one.width + GAP).sum();
    padded.saturating_sub(GAP)
}

/// Pads the cells of each column to the widest one that is no wider than `width_max`.
fn align(rows: &[Vec<String>], width_max: usize) -> Vec<String> {
    let width = |index: usize| {
        let widths = rows.iter().map(|row| measure_text_width(&row[index]));
        widths.filter(|width| *width <= width_max).max()
    };
    let columns = rows.first().map_or(0, Vec::len);
    let widths: Vec<_> = (0..columns)
        .map(|index| width(index).unwrap_or(0))
        .collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths);
        let cells: Vec<_> = cells
            .map(|(cell, width)| pad_str(cell, *width, Alignment::Left, None))
            .collect();
        cells.join(&" ".repeat(GAP)).trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

/// Formats indented rows without a header, wrapped to `width` columns.
pub fn wrapped(
    rows: impl IntoIterator<Item = Vec<String>>,
    indent: usize,
    width: usize,
) -> Vec<String> {
    let mut table = Table::new();
    // The last column's padding is trimmed.
    let columns = u16::try_from(width + GAP - indent).unwrap_or(u16::MAX);
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_width(columns)
        .add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, GAP as u16));
    }
    let lines = table.lines();
    lines
        .map(|line| format!("{:indent$}{}", "", line.trim_end()))
        .collect()
}

#[cfg(test)]
mod tests {
    use console::strip_ansi_codes;

    use super::Column::{Cut, Spare, Whole, Wide};
    use super::*;

    const NOTE: &str = "the disk of the 計算機 is full, so nothing was written";

    fn lines(room: Option<usize>) -> Vec<String> {
        let header = [
            Whole("JOB"),
            Wide("ID"),
            Spare("TENANT", 2),
            Spare("LOST", 0),
            Spare("NODE", 1),
            Cut("NOTE"),
        ];
        let row = ["j1", "7", "laboratory", "0", "w\n1", NOTE].map(str::to_owned);
        let lines = table_within(&header, [row.to_vec()], room);
        lines.iter().map(|it| strip_ansi_codes(it).into()).collect()
    }

    #[test]
    fn without_a_limit_nothing_is_left_out() {
        let header = "JOB  ID  TENANT      LOST  NODE  NOTE";
        let row = format!("j1   7   laboratory  0     w\\n1  {NOTE}");
        assert_eq!(lines(None), [header, &row]);
    }

    #[test]
    fn one_long_value_does_not_stretch_the_other_rows() {
        let long = "x".repeat(200);
        let rows = [[&long[..], "a"], ["1", "b"]].map(|row| row.map(str::to_owned).to_vec());
        let lines = table_within(&[Cut("VALUE"), Whole("BY")], rows, None);
        assert_eq!(lines, ["VALUE  BY", &format!("{long}  a"), "1      b"]);
    }

    #[test]
    fn text_is_cut_and_then_spare_columns_go_by_rank() {
        let roomy = lines(Some(200));
        assert_eq!(roomy[0], "JOB  ID  TENANT      NODE  NOTE");
        assert!(roomy.len() == 2 && roomy[1].ends_with(NOTE), "{roomy:?}");
        let uncut = lines(Some(measure_text_width(&roomy[1]) - 1));
        assert!(uncut[1].ends_with(NOTE) && uncut[2] == HINT, "{uncut:?}");
        assert_eq!(uncut[0], "JOB  TENANT      NODE  NOTE");
        assert_eq!(lines(Some(43))[0], uncut[0]);
        let row = "j1   w\\n1  the disk of the 計算機 is full…";
        assert_eq!(lines(Some(42)), ["JOB  NODE  NOTE", row, HINT]);
    }

    #[test]
    fn rows_fit_any_width_that_holds_the_whole_columns() {
        for room in "JOB  NOTE".len()..90 {
            let lines = lines(Some(room));
            assert!(lines[..2].iter().all(|it| measure_text_width(it) <= room));
        }
        assert!(lines(Some(1))[1].starts_with("j1 "));
    }
}
