//! Capabilities of standard output: colour and size. Text is plain if the output is not a terminal
//! or `NO_COLOR` is set. Output that is not a terminal has no size and is never truncated.

use std::io::{self, IsTerminal};

use rustix::termios::tcgetwinsize;

/// The place that text is written for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Screen {
    colours: bool,
    /// Rows and columns; none: as many as there are.
    pub(crate) size: Option<(usize, usize)>,
}

/// What a piece of text is to say by its colour. The words say it too.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Tint {
    #[default]
    Plain,
    Good,
    /// On its way, or to be looked at.
    Warn,
    Bad,
    /// A heading.
    Strong,
    /// Of less weight.
    Faint,
}

impl Screen {
    /// No colours, no limits.
    pub(crate) const PLAIN: Self = Self { colours: false, size: None };

    /// Standard output as it is.
    pub(crate) fn here() -> Self {
        if !io::stdout().is_terminal() {
            return Self::PLAIN;
        }
        let set = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let colours = set("NO_COLOR").is_none() && set("TERM").is_none_or(|term| term != "dumb");
        let size = tcgetwinsize(io::stdout()).ok();
        let size = size.map(|w| (usize::from(w.ws_row), usize::from(w.ws_col)));
        Self { colours, size: size.filter(|&(rows, columns)| rows > 0 && columns > 0) }
    }

    /// The text in its colour. It must be clean already: its own control characters would act.
    pub(crate) fn paint(self, tint: Tint, text: &str) -> String {
        let code = match tint {
            _ if !self.colours || text.is_empty() => return text.to_owned(),
            Tint::Plain => return text.to_owned(),
            Tint::Good => "32",
            Tint::Warn => "33",
            Tint::Bad => "1;31",
            Tint::Strong => "1",
            Tint::Faint => "2",
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }

    #[cfg(test)]
    pub(crate) const fn of(colours: bool, size: Option<(usize, usize)>) -> Self {
        Self { colours, size }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_stays_plain() {
        assert_eq!(Screen::PLAIN.paint(Tint::Bad, "down"), "down");
        let colours = Screen::of(true, None);
        assert_eq!(colours.paint(Tint::Bad, "down"), "\x1b[1;31mdown\x1b[0m");
        assert_eq!(colours.paint(Tint::Plain, "up"), "up");
        assert_eq!(colours.paint(Tint::Good, ""), "");
    }
}
