//! Maps byte offsets to line numbers. It searches an index instead of counting from the start,
//! because a file may have a hundred thousand items that each need their line.

/// Where the lines of a text end.
#[derive(Debug)]
pub struct Lines(Vec<usize>);

impl Lines {
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(text.bytes().enumerate().filter(|&(_, b)| b == b'\n').map(|(at, _)| at).collect())
    }

    /// The line of a byte, from 1.
    #[must_use]
    pub fn of(&self, at: usize) -> usize {
        1 + self.0.partition_point(|&end| end < at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_ends_with_its_newline() {
        let lines = Lines::new("ab\n\nc");
        assert_eq!([0, 2, 3, 4, 5, 99].map(|at| lines.of(at)), [1, 1, 2, 3, 3, 3]);
    }
}
