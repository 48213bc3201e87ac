//! Rows for people, and for spreadsheets.

use serde::Serialize;
use unicode_width::UnicodeWidthStr;

use super::escaped;

/// One line of a table.
pub(crate) trait Row: Serialize {
    const COLUMNS: &'static [&'static str];

    /// As many as there are columns.
    fn cells(&self) -> Vec<String>;
}

/// A value, if there is one.
pub(crate) fn cell(value: &Option<impl ToString>) -> String {
    value.as_ref().map_or("-".to_owned(), ToString::to_string)
}

/// The columns of a table: their headings, and what of a row stands below each.
macro_rules! columns {
    ($row:ty: |$it:ident| $($heading:literal => $cell:expr),+ $(,)?) => {
        impl Row for $row {
            const COLUMNS: &'static [&'static str] = &[$($heading),+];

            fn cells(&self) -> Vec<String> {
                let $it = self;
                vec![$($cell.to_string()),+]
            }
        }
    };
}
pub(crate) use columns;

/// Columns as wide as their widest cell, two blanks apart.
pub(super) fn render<T: Row>(rows: &[T], color: bool) -> String {
    // A heading over nothing helps nobody.
    if rows.is_empty() {
        return String::new();
    }
    let cells = |row: &T| -> Vec<String> {
        let cells = row.cells();
        cells
            .iter()
            .map(|cell| escaped(cell).into_owned())
            .collect()
    };
    let heading: Vec<String> = T::COLUMNS.iter().map(|&name| name.to_owned()).collect();
    let lines: Vec<_> = std::iter::once(heading)
        .chain(rows.iter().map(cells))
        .collect();
    let widths: Vec<usize> = (0..T::COLUMNS.len())
        .map(|column| lines.iter().map(|line| line[column].width()).max())
        .map(Option::unwrap_or_default)
        .collect();
    let mut text = String::new();
    for (number, line) in lines.iter().enumerate() {
        let mut shown = String::new();
        for (cell, width) in line.iter().zip(&widths) {
            shown.push_str(cell);
            shown.push_str(&" ".repeat(width - cell.width() + 2));
        }
        let shown = shown.trim_end();
        match color && number == 0 {
            true => text.push_str(&format!("\x1b[1m{shown}\x1b[0m\n")),
            false => text.push_str(&format!("{shown}\n")),
        }
    }
    text
}

pub(super) fn csv_lines(columns: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut text = columns.join(",").to_lowercase();
    text.push_str("\r\n");
    for row in rows {
        let cells: Vec<_> = row.iter().map(|cell| csv_cell(cell)).collect();
        text.push_str(&cells.join(","));
        text.push_str("\r\n");
    }
    text
}

/// As RFC 4180 has it. A spreadsheet takes what begins like a formula for one, unless a quote stands before it.
fn csv_cell(cell: &str) -> String {
    let is_number = cell.parse::<f64>().is_ok();
    let is_formula =
        cell.starts_with(['=', '+', '-', '@', '\t', '\r']) && !is_number && cell != "-";
    let cell = match is_formula {
        true => format!("'{cell}"),
        false => cell.to_owned(),
    };
    match cell.contains([',', '"', '\n', '\r']) {
        true => format!("\"{}\"", cell.replace('"', "\"\"")),
        false => cell,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_is_text_to_a_spreadsheet_whatever_it_begins_with() {
        for (cell, expected) in [
            ("/app", "/app"),
            ("=1+1", "'=1+1"),
            ("@SUM(A1)", "'@SUM(A1)"),
            ("-12", "-12"),
            ("-", "-"),
            ("a,b", "\"a,b\""),
            ("say \"yes\"", "\"say \"\"yes\"\"\""),
            ("=cmd|'/c'!A1,2", "\"'=cmd|'/c'!A1,2\""),
        ] {
            assert_eq!(csv_cell(cell), expected, "{cell}");
        }
    }
}
