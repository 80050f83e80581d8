//! Manual pages made from Markdown: the pages of `docs/` that are for look-up, and what a program says of itself.
//! Knows what these pages use: headings, paragraphs, lists, tables, blocks of code, links, `code`, **bold**.

use std::fmt::Write as _;

/// What a page is called, and in one line what it is about.
#[derive(Clone, Copy, Debug)]
pub(super) struct Title<'a> {
    pub(super) name: &'a str,
    pub(super) section: u8,
    pub(super) about: &'a str,
}

/// The page in the language of man(7). The first heading of the text is left out: the title says it.
pub(super) fn page(title: Title<'_>, text: &str) -> String {
    let Title { name, section, about } = title;
    let version = env!("CARGO_PKG_VERSION");
    let mut out = format!(
        ".TH \"{}\" {section} \"\" \"Wolfpack {version}\" Wolfpack\n.SH NAME\n{name} \\- {about}\n.SH DESCRIPTION\n",
        name.to_uppercase()
    );
    let mut lines = text.lines().filter(|line| !line.starts_with("# ")).peekable();
    while let Some(line) = lines.next() {
        if line.starts_with("```") {
            let code = lines.by_ref().take_while(|line| !line.starts_with("```"));
            let code: String = code.map(|line| format!("{}\n", plain(line))).collect();
            let _ = write!(out, ".PP\n.RS 4\n.nf\n{code}.fi\n.RE\n");
        } else if line.starts_with('|') {
            let rows = std::iter::from_fn(|| lines.next_if(|line| line.starts_with('|')));
            out += &table(line, rows.skip(1));
        } else {
            out += &match line {
                "" => ".PP\n".to_owned(),
                _ => match line.split_once(' ') {
                    Some(("##", heading)) => format!(".SH {}\n", inline(heading)),
                    Some(("###", heading)) => format!(".SS {}\n", inline(heading)),
                    Some(("-", item)) => format!(".IP \\(bu 2\n{}\n", inline(item)),
                    Some((number, item))
                        if number.ends_with('.') && number.parse::<f32>().is_ok() =>
                    {
                        format!(".IP {number} 3\n{}\n", inline(item))
                    }
                    _ => format!("{}\n", inline(line)),
                },
            };
        }
    }
    out
}

/// A row is a term with what the other columns say of it, each by its heading where there are several.
fn table<'a>(head: &str, rows: impl Iterator<Item = &'a str>) -> String {
    let head = cells(head);
    let row = |line| {
        let cells = cells(line);
        let term = cells.first().map(|cell| inline(cell)).unwrap_or_default();
        let rest = cells.iter().zip(&head).skip(1).filter(|(cell, _)| !cell.is_empty());
        let rest = rest.map(|(cell, name)| {
            if head.len() == 2 || name.is_empty() || name.starts_with("meaning") {
                inline(cell)
            } else {
                format!("{}: {}", inline(name), inline(cell))
            }
        });
        format!(".TP\n{term}\n{}\n", rest.collect::<Vec<_>>().join("\n.br\n"))
    };
    rows.map(row).collect()
}

fn cells(line: &str) -> Vec<String> {
    let line = line.replace("\\|", "\u{1}");
    let cells = line.trim().trim_matches('|').split('|');
    cells.map(|cell| cell.trim().replace('\u{1}', "|")).collect()
}

/// Text that means nothing to man, also at the beginning of a line.
fn plain(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-");
    if text.starts_with(['.', '\'']) { format!("\\&{text}") } else { text }
}

fn inline(text: &str) -> String {
    let mut out = String::new();
    for (i, part) in text.split('`').enumerate() {
        if i % 2 == 1 {
            let _ = write!(out, "\\fB{}\\fR", plain(part));
            continue;
        }
        for (j, part) in without_links(part).split("**").enumerate() {
            let part = plain(part);
            out += &if j % 2 == 1 { format!("\\fB{part}\\fR") } else { part };
        }
    }
    out
}

/// `[text](place)` as its text. (Code between the brackets is outside of what is given here.)
fn without_links(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("](") {
        out += before;
        rest = after.split_once(')').map_or("", |(_, rest)| rest);
    }
    out += rest;
    out.replace('[', "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markdown_becomes_a_manual_page() {
        let text = "# Gone\nA **node** has `key-s`, [see](x.md#y).\n\n## Keys\n| key | default | meaning |\n|---|---|---|\n\
                    | `a` | 1 | one \\| two |\n- item\n```\n.x -y\n```\n";
        let title = Title { name: "x", section: 5, about: "a file" };
        let made = page(title, text);
        let body = made.split_once(".SH DESCRIPTION\n").unwrap().1;
        assert_eq!(
            body,
            "A \\fBnode\\fR has \\fBkey\\-s\\fR, see.\n.PP\n.SH Keys\n.TP\n\\fBa\\fR\ndefault: 1\n.br\none | two\n\
             .IP \\(bu 2\nitem\n.PP\n.RS 4\n.nf\n\\&.x \\-y\n.fi\n.RE\n"
        );
    }
}
