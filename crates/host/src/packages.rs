//! Installed packages and their versions. Only versions are known of a system with rpm.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use crate::{Error, Host, Program, Result};

/// The exit status of dpkg-query and rpm if nothing matches.
const NO_MATCH: i32 = 1;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Package {
    pub version: String,
    /// Otherwise its installation is under way, or has failed.
    pub is_configured: bool,
}

impl Host {
    /// None: the system lacks this package manager.
    fn query(&self, manager: &str, arguments: &[&str]) -> Result<Option<String>> {
        match self.output(Program::new(manager).args(arguments)) {
            Err(Error::Missing { .. }) => Ok(None),
            Ok(output) if output.status == Some(NO_MATCH) => Ok(Some(String::new())),
            output => output?.success().map(Some),
        }
    }

    /// Those that match a pattern and have their files on the machine.
    pub fn packages(&self, pattern: &str) -> Result<BTreeMap<String, Package>> {
        const OF_DPKG: &str = "${db:Status-Status} ${Package} ${Version}\n";
        const OF_RPM: &str = "installed %{NAME} %{EVR}\n";
        let list = match self.query("dpkg-query", &["-W", "-f", OF_DPKG, "--", pattern])? {
            Some(list) => list,
            None => self.query("rpm", &["-qa", "--qf", OF_RPM, "--", pattern])?.unwrap_or_default(),
        };
        let mut all = BTreeMap::new();
        for line in list.lines() {
            match Vec::from_iter(line.split(' '))[..] {
                ["not-installed" | "config-files", ..] => {}
                [status, name, version] => {
                    let is_configured = status == "installed";
                    all.insert(name.into(), Package { version: version.into(), is_configured });
                }
                _ => {
                    return Err(Error::io(
                        "the list of packages",
                        format!("unknown line {line:?}"),
                    ));
                }
            }
        }
        Ok(all)
    }

    /// None unless the package is completely installed.
    pub fn package_version(&self, name: &str) -> Result<Option<String>> {
        let mut found = self.packages(name)?.into_values();
        Ok(found.find(|package| package.is_configured).map(|package| package.version))
    }

    pub fn package_of(&self, path: &str) -> Result<Option<String>> {
        if !path.starts_with('/') {
            return Ok(None);
        }
        let owners = self.query("dpkg-query", &["-S", "--", path])?.unwrap_or_default();
        let line = owners.lines().find(|line| !line.contains("diversion "));
        Ok(line.and_then(|line| line.split([':', ',']).next()).map(Into::into))
    }

    /// The MD5 sum with which each configuration file was shipped.
    pub fn shipped_configuration(&self) -> Result<BTreeMap<String, String>> {
        let list = self.query("dpkg-query", &["-W", "-f", "${Conffiles}\n"])?.unwrap_or_default();
        let files = list.lines().filter_map(|line| line.trim().split_once(' '));
        Ok(files.map(|(path, sum)| (path.into(), format!("{sum:.32}"))).collect())
    }
}

/// Orders versions as dpkg does (deb-version(7)).
#[must_use]
pub fn compare_versions(first: &str, second: &str) -> Ordering {
    fn parts(version: &str) -> [&str; 3] {
        let (epoch, rest) = version.split_once(':').unwrap_or(("", version));
        let (upstream, revision) = rest.rsplit_once('-').unwrap_or((rest, ""));
        [epoch, upstream, revision]
    }
    let length = first.len().max(second.len());
    let key = |version| parts(version).map(|part| sort_key(part, length));
    key(first).cmp(&key(second))
}

/// Alternating texts and numbers. It is padded, because a tilde sorts before the end.
fn sort_key(mut rest: &str, length: usize) -> Vec<(Vec<i32>, u128)> {
    let weight = |byte: u8| match byte {
        b'~' => -1,
        _ if byte.is_ascii_alphabetic() => i32::from(byte),
        _ => i32::from(byte) + 256,
    };
    let mut key = Vec::new();
    for _ in 0..length {
        let (text, tail) =
            rest.split_at(rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len()));
        rest = tail.trim_start_matches(|c: char| c.is_ascii_digit());
        let number = tail[..tail.len() - rest.len()].parse().unwrap_or(0);
        key.push((text.bytes().map(weight).chain([0]).collect(), number));
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_have_the_order_of_dpkg() {
        let all = "1.0~~ 1.0~rc1-9 1.0 1.0-1~bpo12+1 1.0-1 1.0-01 1.0-1+deb12u2 1.0-1+deb12u10 1.0a \
                   1.0+dfsg-1 1.0.0 1.2-3-4 1.10 0:2 1:0.9";
        for first in all.split(' ') {
            for second in all.split(' ') {
                let relation = match compare_versions(first, second) {
                    Ordering::Less => "lt",
                    Ordering::Equal => "eq",
                    Ordering::Greater => "gt",
                };
                match Program::new("dpkg")
                    .args(["--compare-versions", first, relation, second])
                    .run()
                {
                    Err(e @ Error::Missing { .. }) => return wolfpack_skip::skip(e.to_string()),
                    verdict => assert!(verdict.is_ok(), "{first} {relation} {second}"),
                }
            }
        }
    }
}
