//! Guides that are tests: the commands of a page, in its order, and what the page says that they print.
//!
//! In blocks of the language `console` a line `a# COMMAND` is run on node `a`; the lines below it must appear in
//! its output in this order (`...` stands for anything, several blanks count as one). Two comments are not shown to
//! readers: `<!-- run: a# COMMAND -->` runs a command, `<!-- lab: power-cut b -->` changes the laboratory.
//! Commands that cause a fault belong into such comments, so that no reader copies them; output at the start of
//! the next block is that of the hidden command.
//! Who runs the steps, and what a laboratory can do, is up to the test.

/// Words after `wolfpack` of commands that only show something: they may be repeated until it is so.
const SHOWS: [&str; 8] = ["status", "why", "log", "events", "show", "explain", "list", "driver"];

/// One thing to do.
#[derive(Debug, PartialEq, Eq)]
pub enum Step<'a> {
    Lab(Vec<&'a str>),
    Run { line: usize, node: &'a str, command: &'a str, output: Vec<&'a str> },
}

/// The steps of a page.
///
/// # Panics
/// Output stands where no command is: a mistake of the page.
#[must_use]
pub fn steps(guide: &str) -> Vec<Step<'_>> {
    let (mut steps, mut console) = (Vec::new(), false);
    let run = |i: usize, line| {
        let (node, command) = str::split_once(line, "# ").filter(|(node, _)| node.len() == 1)?;
        Some(Step::Run { line: i + 1, node, command, output: Vec::new() })
    };
    for (i, line) in guide.lines().enumerate() {
        let comment = |kind| line.strip_prefix(kind).and_then(|rest| rest.strip_suffix(" -->"));
        if let Some(fence) = line.strip_prefix("```") {
            console = fence == "console";
        } else if let Some(words) = comment("<!-- lab: ") {
            steps.push(Step::Lab(words.split_whitespace().collect()));
        } else if let Some(hidden) = comment("<!-- run: ") {
            steps.push(run(i, hidden).unwrap_or_else(|| panic!("line {}: no command", i + 1)));
        } else if console {
            match (run(i, line), steps.last_mut()) {
                (Some(step), _) => steps.push(step),
                (None, Some(Step::Run { output, .. })) => output.push(line),
                _ => panic!("line {}: output of no command", i + 1),
            }
        }
    }
    steps
}

/// Whether a command only shows something.
#[must_use]
pub fn only_shows(command: &str) -> bool {
    command.split_whitespace().any(|word| SHOWS.contains(&word))
}

/// Whether a command did what the page says of it: it printed these lines, and it ended well unless the page shows
/// its error (a line that begins with the command's name).
///
/// # Errors
/// What is otherwise.
pub fn judge(success: bool, text: &str, wanted: &[&str]) -> Result<(), String> {
    let fails = wanted.iter().any(|line| line.starts_with("wolfpack: "));
    match missing(text, wanted) {
        Some(line) => Err(format!("it does not print '{line}' (in this place) but:\n{text}")),
        None if success == fails => Err(format!("it ended well: {success}; it printed:\n{text}")),
        None => Ok(()),
    }
}

/// The first of the lines that does not appear in the text, in this order.
fn missing<'a>(text: &str, wanted: &[&'a str]) -> Option<&'a str> {
    let squeezed = |t: &str| t.split_whitespace().collect::<Vec<_>>().join(" ");
    let lines: Vec<String> = text.lines().map(squeezed).collect();
    let mut rest = lines.iter();
    wanted.iter().copied().find(|want| {
        let parts: Vec<String> = want.split("...").map(squeezed).collect();
        let fits = |line: &String| {
            let mut from = 0;
            parts.iter().all(|part| match line[from..].find(part.as_str()) {
                Some(at) => {
                    from += at + part.len();
                    true
                }
                None => false,
            })
        };
        !rest.any(fits)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_read_as_steps() {
        let guide = "x\n```console\na# wolfpack status\nCluster\n```\n<!-- lab: power-cut b -->\n\
                     <!-- run: b# true -->\n```\na# not run\n```\n";
        let run = |line, node, command, output| Step::Run { line, node, command, output };
        let wanted = [
            run(3, "a", "wolfpack status", vec!["Cluster"]),
            Step::Lab(vec!["power-cut", "b"]),
            run(7, "b", "true", vec![]),
        ];
        assert_eq!(steps(guide), wanted);
        assert!(only_shows("wolfpack why group web") && !only_shows("wolfpack group move web"));
    }

    #[test]
    fn a_hidden_command_can_have_output() {
        let guide = "<!-- run: a# false -->\n```console\nwolfpack: no\n```\n";
        let output = vec!["wolfpack: no"];
        assert_eq!(steps(guide), [Step::Run { line: 1, node: "a", command: "false", output }]);
    }

    #[test]
    fn outputs_are_compared_line_by_line() {
        let text = "Cluster demo:   all is well (as a)\n\nNODE  STATE\na     up\n";
        judge(true, text, &["Cluster demo: all is well ...", "a up"]).unwrap();
        assert!(judge(true, text, &["a up", "NODE STATE"]).unwrap_err().contains("'NODE STATE'"));
        assert!(judge(true, text, &["Cluster ... bad"]).is_err());
        assert!(judge(false, text, &["a up"]).is_err());
        judge(false, "wolfpack: no\n", &["wolfpack: no"]).unwrap();
    }
}
