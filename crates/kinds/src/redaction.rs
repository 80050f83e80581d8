//! Hides a resource's secrets in what its programs, agents and plug-ins say. Viewers and receivers of
//! notifications read those texts, and may not see the properties.

use std::collections::BTreeMap;
use std::ops::Range;

use wolfpack_types::secrets::{FILE_PREFIX, HIDDEN, Secret};

use crate::built_in as kinds;
use crate::properties::{split_words, variables};

/// Shorter values are too common in a text to be hidden there.
const BYTES_MIN: usize = 6;
/// In the names of parameters that are secret.
const SECRET_WORDS: [&str; 6] = ["pass", "pwd", "secret", "token", "key", "credential"];
/// How the names of the variables begin that the cluster itself sets.
const OWN_PREFIXES: [&str; 3] = ["WOLFPACK_", "OCF_", "HA_RSCTMP"];

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Secrets(Vec<Secret>);

impl Secrets {
    /// All that a resource of any type has in its properties.
    pub fn add_resource(&mut self, kind: &str, properties: &BTreeMap<String, String>) {
        let schema = kinds::built_in(kind);
        for (name, value) in properties {
            match schema.map(|schema| schema.traits.secret.iter().any(|secret| secret == name)) {
                None => self.add_parameter(name, value),
                Some(false) => {}
                Some(true) if name == "environment" => {
                    for (name, value) in variables(value).unwrap_or_default() {
                        self.add_variable(&name, &value);
                    }
                }
                Some(true) if let Ok(xml) = roxmltree::Document::parse(value) => {
                    let passwords = xml.descendants().filter_map(|e| e.attribute("passwd"));
                    passwords.for_each(|password| self.add(password));
                }
                Some(true) => self.add_command(value),
            }
        }
    }

    pub fn add_command(&mut self, line: &str) {
        url_passwords(line).for_each(|place| self.add(&line[place]));
        let words =
            split_words(line).unwrap_or_else(|_| line.split_whitespace().map(Into::into).collect());
        // A shell's command may begin with a variable.
        let program = usize::from(words.first().is_some_and(|word| !word.contains('=')));
        self.add_arguments(&words[program..]);
    }

    /// Puts their contents in place of the values that name secret files.
    #[must_use]
    pub fn with_files(&self, read: impl Fn(&str) -> Option<Secret>) -> Self {
        let mut all = Self::default();
        for secret in &self.0 {
            match secret.expose().strip_prefix(FILE_PREFIX) {
                Some(path) => read(path).iter().for_each(|content| all.add(content.expose())),
                None => all.0.push(secret.clone()),
            }
        }
        all
    }

    pub fn add_variable(&mut self, name: &str, value: &str) {
        if let Some(parameter) = name.strip_prefix("OCF_RESKEY_") {
            self.add_parameter(parameter, value);
        } else if !OWN_PREFIXES.iter().any(|own| name.starts_with(own)) {
            self.add(value);
        }
    }

    /// Of an agent or plug-in. Their errors would be of no use without devices and addresses.
    pub fn add_parameter(&mut self, name: &str, value: &str) {
        let name = name.to_lowercase();
        if value.starts_with(FILE_PREFIX) || SECRET_WORDS.iter().any(|word| name.contains(word)) {
            self.add(value);
        }
    }

    /// All but paths and the names of options.
    pub fn add_arguments(&mut self, arguments: &[String]) {
        // A user's name is part of too many other words.
        for word in
            arguments.iter().filter(|w| !w.starts_with("--reuid=") && !w.starts_with("--regid="))
        {
            // As in `-pPASSWORD`.
            if let Some(value) = word.get(2..)
                && word.starts_with('-')
                && !word.starts_with("--")
            {
                self.add(value);
            }
            // A token in Base64 may end with '='.
            let value = word.split_once('=').map_or(&**word, |(_, value)| value);
            if !value.starts_with('/') {
                for part in [word, value].into_iter() {
                    if !part.starts_with('/') && !part.starts_with("--") {
                        self.add(part);
                    }
                }
            }
        }
    }

    /// A program may print one line of a key, or only the password of a URL.
    fn add(&mut self, value: &str) {
        let parts = value.lines().map(str::trim).chain(url_passwords(value).map(|at| &value[at]));
        self.0.extend(parts.filter(|part| part.len() >= BYTES_MIN).map(Secret::from));
    }

    /// Call this before a text is shortened. All places are found before any is replaced, because one
    /// secret may contain another.
    #[must_use]
    pub fn hide(&self, text: &str) -> String {
        let mut places: Vec<Range<usize>> = url_passwords(text).collect();
        for secret in self.0.iter().map(Secret::expose) {
            places.extend(text.match_indices(secret).map(|(at, _)| at..at + secret.len()));
            // The tail of an output may begin within a secret.
            let ends = secret.char_indices().map(|(at, _)| &secret[at..]);
            let end =
                ends.take_while(|end| end.len() >= BYTES_MIN).find(|end| text.starts_with(end));
            places.extend(end.map(|end| 0..end.len()));
        }
        places.sort_by_key(|place| place.start);
        let mut clean = String::new();
        let mut done = 0;
        for place in places {
            if place.start >= done {
                clean.extend([&text[done..place.start], HIDDEN]);
            }
            done = done.max(place.end);
        }
        clean + &text[done..]
    }
}

/// These need no property to be recognised: a unit reads its own configuration.
fn url_passwords(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices("://").filter_map(|(at, mark)| {
        let start = at + mark.len();
        let authority = text[start..].split(|c: char| c == '/' || c.is_whitespace()).next()?;
        let place = start + authority.find(':')? + 1..start + authority.rfind('@')?;
        (!place.is_empty()).then_some(place)
    })
}

/// Whether a private property of this type may contain a password. Any may, unless the type is built in.
#[must_use]
pub fn is_secret_property(kind: &str, name: &str) -> bool {
    // A plug-in that is older than a built-in type may have its name.
    let known =
        kinds::built_in(kind).filter(|schema| schema.properties.iter().any(|p| p.name == name));
    known.is_none_or(|schema| schema.traits.secret.iter().any(|s| s == name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_whole_and_the_rest_stays() {
        let mut secrets = Secrets::default();
        for (name, value) in [
            ("USER", "shopuser"),
            ("DSN", "user=shopuser password=tiger"),
            ("URL", "amqp://u:gr\u{fc}nspan@mq"),
            ("KEY", "first-line\r\nsecond-line"),
            ("DEBUG", "1"),
            ("WOLFPACK_GROUP", "orders"),
            ("OCF_RESKEY_device", "/dev/sdb1"),
            ("OCF_RESKEY_test_Passwd", "swordfish"),
        ] {
            secrets.add_variable(name, value);
        }
        secrets.add_arguments(
            &["--token=abcdef", "c2VjcmV0cw==", "--config=/etc/app", "-ptopsecret"].map(Into::into),
        );
        for (text, clean) in [
            ("no user=shopuser password=tiger!", "no *!"),
            ("wrong: gr\u{fc}nspan", "wrong: *"),
            ("ord=tiger is the rest", "* is the rest"),
            ("bad second-line", "bad *"),
            ("topsecret is refused", "* is refused"),
            ("orders: swordfish opens no /dev/sdb1", "orders: * opens no /dev/sdb1"),
            ("--token=abcdef c2VjcmV0cw== --config=/etc/app", "--token=* * --config=/etc/app"),
            ("redis://:p@ss@db:1/0 ssh://me@db:22", "redis://:*@db:1/0 ssh://me@db:22"),
        ] {
            assert_eq!(secrets.hide(text), clean.replace('*', HIDDEN));
        }
    }

    #[test]
    fn every_type_has_its_secrets_hidden() {
        for (kind, name, value) in [
            ("generic-application", "command", "server --token MARKER"),
            ("generic-application", "environment", "A=1;B=secret-file:/key"),
            ("generic-script", "script", "/run.sh MARKER"),
            ("generic-service", "check", "http://me:MARKER@localhost/"),
            ("virtual-machine", "domain", "<domain><graphics passwd='MARKER'/></domain>"),
            ("mysql", "test_passwd", "MARKER"),
        ] {
            let mut secrets = Secrets::default();
            secrets.add_resource(kind, &[(name.into(), value.into())].into());
            let secrets = secrets.with_files(|_| Some("MARKER\n".into()));
            assert_eq!(secrets.hide("server: MARKER"), "server: (hidden)", "{kind} {name}");
        }
    }
}
