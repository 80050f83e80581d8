//! Plain tables: each column is as wide as its widest cell, with two spaces between columns and no
//! trailing blanks.

pub(crate) use wolfpack_insight::clean;

use crate::output::screen::{Screen, Tint};

/// A table with a heading.
#[derive(Debug)]
pub(crate) struct Table {
    rows: Vec<Vec<(String, Tint)>>,
}

impl Table {
    pub(crate) fn new(heading: &[&str]) -> Self {
        Self { rows: vec![heading.iter().map(|&h| (h.to_owned(), Tint::Faint)).collect()] }
    }

    pub(crate) fn row(&mut self, cells: &[&str]) {
        let cells: Vec<(&str, Tint)> = cells.iter().map(|&c| (c, Tint::Plain)).collect();
        self.tinted(&cells);
    }

    /// A row with colours, for screens that have some.
    pub(crate) fn tinted(&mut self, cells: &[(&str, Tint)]) {
        let cell = |&(c, tint): &(&str, Tint)| match c {
            "" => ("-".to_owned(), Tint::Plain),
            c => (clean(c), tint),
        };
        self.rows.push(cells.iter().map(cell).collect());
    }

    /// The table, each line indented by `indent` spaces.
    pub(crate) fn render(&self, indent: usize) -> String {
        self.render_on(Screen::PLAIN, indent)
    }

    /// The same in colours, where the screen has some.
    pub(crate) fn render_on(&self, screen: Screen, indent: usize) -> String {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let length = |cell: &(String, Tint)| cell.0.chars().count();
        let width = |i: usize| self.rows.iter().filter_map(|r| r.get(i)).map(length).max();
        let widths: Vec<usize> = (0..columns).map(|i| width(i).unwrap_or(0)).collect();
        let mut out = String::new();
        for row in &self.rows {
            let mut line = " ".repeat(indent);
            for (i, (cell, &width)) in row.iter().zip(&widths).enumerate() {
                line.push_str(&screen.paint(cell.1, &cell.0));
                if i + 1 < row.len() {
                    line.push_str(&" ".repeat(width - length(cell) + 2));
                }
            }
            out.push_str(line.trim_end());
            out.push('\n');
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_control_characters_gone() {
        let mut t = Table::new(&["NAME", "STATE", "WHY"]);
        t.row(&["web", "online", ""]);
        t.row(&["database", "failed", "exit\n\x1b[31m1"]);
        assert_eq!(
            t.render(2),
            "  NAME      STATE   WHY\n  web       online  -\n  database  failed  exit  [31m1\n"
        );
    }

    #[test]
    fn colours_do_not_move_columns() {
        let mut t = Table::new(&["NAME", "STATE"]);
        t.tinted(&[("a", Tint::Bad), ("down", Tint::Bad)]);
        let shown = t.render_on(Screen::of(true, None), 0);
        assert!(shown.ends_with("\x1b[1;31ma\x1b[0m     \x1b[1;31mdown\x1b[0m\n"), "{shown:?}");
    }
}
