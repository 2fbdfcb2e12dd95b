//! Tables, and the one rule by which they fit a terminal. A pipe and `--wide` get every column, uncut.

use comfy_table::{ContentArrangement, presets};
use console::{Alignment, measure_text_width, pad_str};
use riftmesh_base::text::printable;

use super::terminal::{fit, fitted_size};
use super::{Colour, paint, print_line};

const GAP: usize = 2;
/// Spare columns leave this much room for each column of free text.
const CUT_WIDTH_MIN: usize = 20;
/// In an uncut table, a wider cell shifts only the rest of its own row and does not stretch the others.
const ALIGNED_WIDTH_MAX: usize = 64;
const HINT: &str = "--wide shows the rest";

/// A row for each item. A column is added with its title and the function that gives its cells.
pub struct Table<T> {
    items: Vec<T>,
    columns: Vec<Column>,
}

struct Column {
    kind: ColumnKind,
    position: usize,
    /// The title comes first.
    cells: Vec<String>,
    width: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ColumnKind {
    Whole,
    Cut,
    Spare(u8),
    Wide,
}

impl<T: Copy> Table<T> {
    pub fn of(items: impl IntoIterator<Item = T>) -> Self {
        let (items, columns) = (Vec::from_iter(items), Vec::new());
        Self { items, columns }
    }

    /// Adds a column that is always shown whole.
    pub fn whole<C: ToString>(self, title: &str, cell: impl Fn(T) -> C) -> Self {
        self.column(ColumnKind::Whole, title, cell)
    }

    /// Adds free text, which a terminal gets cut to the room that is left, and not at all if it is empty in all rows.
    pub fn cut<C: ToString>(self, title: &str, cell: impl Fn(T) -> C) -> Self {
        self.column(ColumnKind::Cut, title, cell)
    }

    /// Adds a column that a terminal gets if there is room, the lowest rank first, unless all cells are empty, `-`
    /// or `0`.
    pub fn spare<C: ToString>(self, title: &str, rank: u8, cell: impl Fn(T) -> C) -> Self {
        self.column(ColumnKind::Spare(rank), title, cell)
    }

    /// Like [`Self::spare`], but shown only if the whole table fits uncut.
    pub fn wide<C: ToString>(self, title: &str, cell: impl Fn(T) -> C) -> Self {
        self.column(ColumnKind::Wide, title, cell)
    }

    fn column<C: ToString>(mut self, kind: ColumnKind, title: &str, cell: impl Fn(T) -> C) -> Self {
        // Cells hold untrusted text, such as names and reasons.
        let escaped = |item: &T| printable(&cell(*item).to_string()).into_owned();
        let mut cells = vec![title.to_owned()];
        cells.extend(self.items.iter().map(escaped));
        self.columns.push(Column {
            kind,
            position: self.columns.len(),
            width: widest(&cells, usize::MAX),
            cells,
        });
        self
    }

    pub fn print(self) {
        self.lines().iter().for_each(|line| print_line(line));
    }

    pub fn lines(self) -> Vec<String> {
        self.lines_within(fitted_size().map(|size| size.columns))
    }

    /// Formats the table for a terminal that is `room` characters wide, or whole. Only whole columns can exceed the
    /// room.
    pub fn lines_within(self, room: Option<usize>) -> Vec<String> {
        let mut columns = self.columns;
        let Some(room) = room else {
            return align(&columns, ALIGNED_WIDTH_MAX);
        };
        columns.retain(Column::is_wanted);
        let wanted_width = total_width(&columns);
        fit_columns(&mut columns, room);
        for Column { cells, width, .. } in &mut columns {
            cells.iter_mut().for_each(|cell| *cell = fit(cell, *width));
        }
        let mut lines = align(&columns, room);
        if total_width(&columns) < wanted_width {
            lines.push(paint(Colour::Dim, HINT));
        }
        lines
    }
}

impl Column {
    /// True if a terminal that is wide enough would show the column.
    fn is_wanted(&self) -> bool {
        let mut cells = self.cells[1..].iter().map(String::as_str);
        match self.kind {
            ColumnKind::Whole => true,
            ColumnKind::Cut => cells.any(|cell| !cell.is_empty()),
            _ => cells.any(|cell| !["", "-", "0"].contains(&cell)),
        }
    }

    fn rank(&self) -> Option<u8> {
        match self.kind {
            ColumnKind::Spare(rank) => Some(rank),
            _ => None,
        }
    }

    fn reserved_width(&self) -> usize {
        match self.kind {
            ColumnKind::Cut => self.width.min(CUT_WIDTH_MIN),
            _ => self.width,
        }
    }
}

fn fit_columns(columns: &mut Vec<Column>, room: usize) {
    if total_width(columns) > room {
        columns.retain(|one| one.kind != ColumnKind::Wide);
    }
    columns.sort_by_key(Column::rank);
    let mut used = 0;
    columns.retain(|one| {
        let is_shown = one.rank().is_none() || used + one.reserved_width() <= room;
        if is_shown {
            used += one.reserved_width() + GAP;
        }
        is_shown
    });
    columns.sort_by_key(|one| one.position);
    for _ in room..total_width(columns) {
        let can_shrink = |one: &&mut Column| {
            one.kind == ColumnKind::Cut && one.width > measure_text_width(&one.cells[0])
        };
        let shrinkable = columns.iter_mut().filter(can_shrink);
        match shrinkable.max_by_key(|one| one.width) {
            Some(widest) => widest.width -= 1,
            None => break,
        }
    }
}

fn total_width(columns: &[Column]) -> usize {
    let padded: usize = columns.iter().map(|one| one.width + GAP).sum();
    padded.saturating_sub(GAP)
}

/// Returns the width of the widest cell that is no wider than `width_max`.
fn widest(cells: &[String], width_max: usize) -> usize {
    let widths = cells.iter().map(|cell| measure_text_width(cell));
    widths.filter(|it| *it <= width_max).max().unwrap_or(0)
}

fn align(columns: &[Column], width_max: usize) -> Vec<String> {
    let mut lines = vec![String::new(); columns.first().map_or(0, |one| one.cells.len())];
    for column in columns {
        let width = widest(&column.cells, width_max);
        for (line, cell) in lines.iter_mut().zip(&column.cells) {
            line.push_str(&pad_str(cell, width, Alignment::Left, None));
            line.push_str(&" ".repeat(GAP));
        }
    }
    lines.iter().map(|it| it.trim_end().to_owned()).collect()
}

/// Formats indented rows without a header, wrapped to `width` columns.
pub fn wrapped(
    rows: impl IntoIterator<Item = Vec<String>>,
    indent: usize,
    width: usize,
) -> Vec<String> {
    let mut table = comfy_table::Table::new();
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

    use super::*;

    const NOTE: &str = "the disk of the 計算機 is full, so nothing was written";

    fn lines(room: Option<usize>) -> Vec<String> {
        let lines = Table::of([NOTE])
            .whole("JOB", |_| "j1")
            .wide("ID", |_| 7)
            .spare("TENANT", 2, |_| "laboratory")
            .spare("LOST", 0, |_| 0)
            .spare("NODE", 1, |_| "w\n1")
            .cut("NOTE", |note| note)
            .lines_within(room);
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
        let lines = Table::of([(&long[..], "a"), ("1", "b")])
            .cut("VALUE", |row| row.0)
            .whole("BY", |row| row.1)
            .lines_within(None);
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
