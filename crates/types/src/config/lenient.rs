//! Reads TOML as people type it: keywords with capitals, numbers in quotes, and no-break spaces. Only
//! what the strict reading refuses is corrected, so names and passwords stay as they are.

use serde::de::DeserializeOwned;
use toml::de::Error;

use crate::text::plain_blanks;

/// More than a file of 64 nodes has keywords and numbers. Each costs another reading.
const CORRECTIONS_MAX: usize = 500;

/// An error quotes the user's own spelling.
pub(super) fn read<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    if let Ok(read) = toml::from_str(text) {
        return Ok(read);
    }
    let mut text = plain_blanks(text);
    let mut former: Option<Error> = None;
    for _ in 0..CORRECTIONS_MAX {
        let error = match toml::from_str(&text) {
            Ok(read) => return Ok(read),
            Err(error) => error,
        };
        let Some(span) = error.span() else { return Err(error) };
        if let Some(former) = former.filter(|e| e.span().is_some_and(|s| s.start == span.start)) {
            return Err(former);
        }
        let Some(meant) = text.get(span.clone()).and_then(corrected) else { return Err(error) };
        text.replace_range(span, &meant);
        former = Some(error);
    }
    toml::from_str(&text)
}

fn corrected(value: &str) -> Option<String> {
    let word =
        value.strip_prefix(['"', '\''])?.strip_suffix(['"', '\''])?.trim().to_ascii_lowercase();
    match word.as_str() {
        number if let Ok(number) = number.parse::<u32>() => Some(number.to_string()),
        "true" | "false" => Some(word),
        _ => crate::valid_name(&word).then(|| format!("\"{word}\"")),
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    #[test]
    fn a_typed_file_reads_like_a_clean_one() {
        let clean = "node = \"A\"\ncluster_key = \"/K\u{a0}\"\nquorum = \"local\"\nprofile = \"fast\"\n\
                     [[network]]\nname = \"n\"\ninterface = \"eth0\"\n\
                     [[peer]]\nid = 1\nname = \"A\"\naddresses = { n = \"10.88.0.1\" }\n";
        let typed =
            clean.replace("fast", "Fast").replace("local", "LOCAL").replace("= 1", "= \"1\"");
        let typed = typed.replace(" = ", "\u{a0}=\u{a0}");
        assert_eq!(Config::parse(&typed).unwrap(), Config::parse(clean).unwrap());
        let wrong = Config::parse(&typed.replace("Fast", "Quick")).unwrap_err().to_string();
        assert!(wrong.contains("line 4") && wrong.contains("Quick"), "{wrong}");
    }
}
