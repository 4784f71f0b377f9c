//! Text tables for the `quorate cluster` commands.

use crate::store::error_reply::printable;

/// Formats rows as a left-aligned table.
pub(super) fn table(rows: &[Vec<String>]) -> String {
    table_lines(rows, usize::MAX).into_iter().map(|line| line + "\n").collect()
}

/// Formats rows with each column as wide as its content, and control characters escaped. The first `text_columns` are
/// left-aligned and the others right-aligned.
pub(super) fn table_lines(rows: &[Vec<String>], text_columns: usize) -> Vec<String> {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..rows.first().map_or(0, Vec::len)).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).enumerate().map(|(column, (cell, width))| {
            let padding = " ".repeat(width - cell.chars().count());
            if column < text_columns { format!("{cell}{padding}") } else { padding + cell }
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_before_columns_are_aligned() {
        let rows = [["a\x1b\n", "1"], ["b", "22"]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(table_lines(&rows, 1), ["a\\u{1b}\\n   1", "b          22"]);
    }
}
