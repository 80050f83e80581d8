//! Puts values into the texts of a role, so that they stay text.

use super::Values;

pub(super) fn substitute(text: &str, values: &Values) -> Result<String, String> {
    let mut parts = text.split("${");
    let mut done = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once('}').ok_or("'${' lacks its '}'")?;
        let (name, form) = name.split_once('|').unwrap_or((name, ""));
        let value = values
            .get(name)
            .map(String::as_str)
            .or_else(|| (name == "$").then_some("$"))
            .ok_or_else(|| format!("there is no parameter '{name}'"))?;
        done += &escape(value, form)?;
        done += rest;
    }
    Ok(done)
}

/// Writes a value so that systemd, a shell or cron reads it as it was typed.
fn escape(value: &str, form: &str) -> Result<String, String> {
    let setting = value.replace('%', "%%");
    match form {
        "" => Ok(value.into()),
        "setting" => Ok(setting),
        "argument" => {
            let inner = setting.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "$$");
            Ok(format!("\"{inner}\""))
        }
        "shell" => Ok(quoted(value)),
        // cron takes the backslash before a percent sign away. No other one may stand before either.
        "cron" => Ok(quoted(value)
            .split("'\\''")
            .map(|part| part.replace('\\', "\\''").replace('%', "\\%"))
            .collect::<Vec<_>>()
            .join("'\\''")),
        // cron skips a file with a dot.
        "file" => Ok(value.replace('.', "_")),
        // A dash would put the slice of `web-2` into that of `web`.
        "slice" => Ok(value.replace('_', "_5f").replace('-', "_2d")),
        "variables" => Ok(split_variables(value)?.1),
        "without-variables" => Ok(split_variables(value)?.0),
        _ => Err(format!(
            "'{form}' is none of setting, argument, slice, shell, cron, file, variables and without-variables"
        )),
    }
}

/// The first word as it is written, and without its quotes. Nothing in it is expanded. Outside of single
/// quotes, a backslash protects a quote, a blank or another backslash.
fn first_word(text: &str) -> Result<(&str, String), String> {
    let mut value = String::new();
    let mut quote = None;
    let mut rest = text.char_indices().peekable();
    while let Some((at, c)) = rest.next() {
        match c {
            ' ' if quote.is_none() => return Ok((&text[..at], value)),
            '"' | '\'' if quote.is_none_or(|open| open == c) => quote = quote.xor(Some(c)),
            '\\' if quote != Some('\'') => {
                let protected = rest.next_if(|(_, next)| "\\\"' ".contains(*next));
                value.push(protected.map_or(c, |(_, next)| next));
            }
            _ => value.push(c),
        }
    }
    match quote {
        Some(quote) => {
            Err(format!("the options have an unclosed {quote}; write \\{quote} for that character"))
        }
        None => Ok((text, value)),
    }
}

/// Takes each `-e NAME=VALUE` out of a container's options, which every user can read in its unit. Returns
/// the other options, and the lines for `--env-file`.
fn split_variables(options: &str) -> Result<(String, String), String> {
    let mut kept = Vec::new();
    let mut variables = String::new();
    let mut rest = options.trim();
    while !rest.is_empty() {
        let (written, word) = first_word(rest)?;
        rest = rest[written.len()..].trim_start();
        let follows_option = matches!(kept.last(), Some(&("-e" | "--env")));
        let variable = if follows_option {
            Some(&*word)
        } else {
            ["--env=", "-e=", "-e"].iter().find_map(|option| word.strip_prefix(option))
        };
        match variable.filter(|variable| variable.contains('=')) {
            Some(variable) => {
                kept.pop_if(|_| follows_option);
                variables.extend([variable, "\n"]);
            }
            None => kept.push(written),
        }
    }
    Ok((kept.join(" "), variables))
}

/// One word of a shell command.
pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''"))
}

/// Replaces an address where it is no piece of a longer one.
pub(crate) fn replace_address(text: &str, old: &str, new: &str) -> String {
    let mut done = String::new();
    let mut end = 0;
    if !old.is_empty() {
        for (at, _) in text.match_indices(old) {
            let goes_on = |c: char| c.is_ascii_hexdigit();
            if !text[..at].ends_with(goes_on) && !text[at + old.len()..].starts_with(goes_on) {
                done = done + &text[end..at] + new;
                end = at + old.len();
            }
        }
    }
    done + &text[end..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_leave_the_options_with_their_literal_values() {
        for (options, kept, variables) in [
            ("", "", ""),
            ("-e A=1 --init  --env B=2 --env=C=3 -eD=4", "--init", "A=1\nB=2\nC=3\nD=4\n"),
            (r#"-e "A=it's \"x\"" -e B='1 2' -l 'a b'"#, "-l 'a b'", "A=it's \"x\"\nB=1 2\n"),
            (r"-e A=a%b%%$x$$ -e B=${B}\n -e 'C=\\'", "", "A=a%b%%$x$$\nB=${B}\\n\nC=\\\\\n"),
            (r"-e A=it\'s -e PLAIN --hostname %H", "-e PLAIN --hostname %H", "A=it's\n"),
            (r"-e URL=pg://u:p%40s\q@db", "", "URL=pg://u:p%40s\\q@db\n"),
            ("--entrypoint=/a --env-file=/b", "--entrypoint=/a --env-file=/b", ""),
        ] {
            assert_eq!(split_variables(options), Ok((kept.into(), variables.into())), "{options}");
        }
        assert!(split_variables("-e A=it's").unwrap_err().contains("unclosed '"));
    }
}
