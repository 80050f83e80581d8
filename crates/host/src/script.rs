//! Splits scripts and configuration files, without knowing their languages. Pure.

/// The lines stay where they are, so that a program's error names the right one.
#[must_use]
pub fn without_comments(text: &str) -> String {
    let is_comment = |line: &str| {
        !line.starts_with("#!")
            && line.trim() != ";"
            && ["#", "//", ";"].iter().any(|mark| line.trim_start().starts_with(mark))
    };
    let lines = text.trim_start_matches('\u{feff}').split_inclusive('\n');
    lines.map(|line| if is_comment(line) { "\n" } else { line }).collect()
}

/// The lines that are not blank, without the comments at their ends.
pub fn statements(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().map(|line| {
        [" # ", "\t#"].iter().fold(line, |line, mark| line.split(mark).next().unwrap_or(line))
    });
    lines.map(str::trim).filter(|line| !line.is_empty())
}

/// Programs and their arguments, without the shell's quotes and operators.
pub fn words(text: &str) -> impl Iterator<Item = &str> {
    let is_separator = |c: char| c.is_whitespace() || "\"'`(){}$;&|<>".contains(c);
    text.split(is_separator).filter(|word| !word.is_empty())
}

/// The same, with assignments and lists taken apart.
pub fn values(text: &str) -> impl Iterator<Item = &str> {
    words(text).flat_map(|word| word.split(['=', ',', ':', '[', ']'])).filter(|v| !v.is_empty())
}

#[must_use]
pub fn is_in_name(c: char) -> bool {
    c.is_alphanumeric() || "._-".contains(c)
}

/// Names of hosts, files, units and settings.
pub fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c| !is_in_name(c)).filter(|name| !name.is_empty())
}

/// Without its directory.
#[must_use]
pub fn program_name(word: &str) -> &str {
    word.rsplit('/').next().unwrap_or(word)
}
