//! Columns as Apache Kafka's tools pad them.

/// How wide a column is. A wider cell is not cut.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Width {
    /// A fixed width; 0 for the last column, which needs no padding.
    Fixed(usize),
    /// The width of the widest cell, but at least this.
    Least(usize),
}

/// Returns the lines of a table, beginning with its header.
pub(crate) fn table(columns: &[(&str, Width)], rows: &[Vec<String>]) -> Vec<String> {
    let width = |(place, (_, width)): (usize, &(&str, Width))| match width {
        Width::Fixed(width) => *width,
        Width::Least(least) => {
            rows.iter().map(|row| row[place].chars().count()).max().unwrap_or(0).max(*least)
        }
    };
    let widths: Vec<usize> = columns.iter().enumerate().map(width).collect();
    let head: Vec<_> = widths.iter().copied().zip(columns.iter().map(|(head, _)| *head)).collect();
    let mut lines = vec![padded(&head)];
    for row in rows {
        let cells: Vec<_> = widths.iter().copied().zip(row.iter().map(String::as_str)).collect();
        lines.push(padded(&cells));
    }
    lines
}

/// Returns the lines of a table whose columns are as wide as their widest cells, with a tab after each cell.
pub(crate) fn tabbed(heads: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> Vec<String> {
    let heads: Vec<String> = heads.iter().map(|head| (*head).to_owned()).collect();
    let lines: Vec<Vec<String>> = std::iter::once(heads).chain(rows).collect();
    let width = |place: usize| lines.iter().map(|line| line[place].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..lines[0].len()).map(width).collect();
    let line = |line: &Vec<String>| {
        line.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}\t")).collect()
    };
    lines.iter().map(line).collect()
}

/// Pads each cell to its width, and joins the cells with blanks.
pub(crate) fn padded(cells: &[(usize, &str)]) -> String {
    let cells: Vec<String> = cells.iter().map(|(width, text)| format!("{text:<width$}")).collect();
    cells.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_they_must_be() {
        let columns = [("A", Width::Least(3)), ("B", Width::Fixed(3)), ("C", Width::Fixed(0))];
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let lines = table(&columns, &[row(["long", "long", "x"]), row(["", "b", ""])]);
        assert_eq!(lines, ["A    B   C", "long long x", "     b   "]);
    }
}
