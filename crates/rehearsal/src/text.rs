//! Finds references in configuration files and scripts, without knowing their languages. Pure.

use std::collections::BTreeSet;

use wolfpack_host::script::{is_in_name, statements};
pub(crate) use wolfpack_jobs::survey::places::is_output;

/// A file that all users may read still stays on its node if it has one of these.
const SECRET_WORDS: [&str; 12] = [
    "password",
    "passwd",
    "passphrase",
    "requirepass",
    "secret",
    "private key",
    "authorization",
    "auth ",
    "bearer",
    "api_key",
    "api-key",
    "token",
];

pub(crate) fn may_have_secret(text: &str) -> bool {
    let text = text.to_lowercase().replace("server_tokens", "").replace("htpasswd", "");
    SECRET_WORDS.iter().any(|word| text.contains(word))
        || text.split_whitespace().any(|word| word.contains("://") && word.contains('@'))
}

/// Without what is rightly different on each node: its name, its addresses, and a database's number.
pub(crate) fn without_identity(text: &str, own: &BTreeSet<String>) -> String {
    let lines = statements(text).filter(|line| !line.replace('-', "_").starts_with("server_id"));
    let pieces = lines.flat_map(|line| line.split_inclusive(|c| !is_in_name(c)).chain(["\n"]));
    pieces
        .map(
            |piece| {
                if own.contains(piece.trim_end_matches(|c| !is_in_name(c))) { "@" } else { piece }
            },
        )
        .collect()
}

/// Absolute paths, perhaps with `*`. One with a variable ends at the directory before it.
pub(crate) fn paths(line: &str) -> impl Iterator<Item = &str> {
    let quoted = line.split(['"', '\'']).skip(1).step_by(2).filter(|part| part.contains(' '));
    let bare = line.split(|c: char| c.is_whitespace() || "\"'`=:;,()<>|&![]".contains(c));
    quoted.chain(bare).filter_map(|word| {
        let word = word.trim_start_matches(['-', '+', '@']).trim_start_matches("unix@");
        let word = word.strip_prefix("//").filter(|rest| rest.starts_with('/')).unwrap_or(word);
        let end =
            word.find(['$', '%', '{']).map_or(Some(word.len()), |at| word[..at].rfind('/'))?;
        Some(word[..end].trim_end_matches('/'))
            .filter(|path| path.starts_with('/') && !path.starts_with("//"))
    })
}

/// Words that may name a file beside the one with this line.
pub(crate) fn neighbours(line: &str) -> impl Iterator<Item = &str> {
    let includes = line
        .trim_start_matches(['!', '@', '.'])
        .get(..7)
        .is_some_and(|word| word.eq_ignore_ascii_case("include"));
    let all = line.split(|c: char| !is_in_name(c) && !"/*".contains(c)).skip(1);
    all.filter(move |word| {
        word.starts_with(char::is_alphabetic)
            && (includes || word.contains('.') && !word.contains('*'))
    })
}

/// Each `HOST:PORT`.
pub(crate) fn endpoints(line: &str) -> impl Iterator<Item = (&str, u16)> {
    line.split(|c: char| !is_in_name(c) && !":[]".contains(c)).filter_map(|word| {
        let (host, port) = word.rsplit_once(':')?;
        let is_host = host.starts_with('[') || host.contains('.') && !host.contains(':');
        is_host.then_some((host.trim_matches(['[', ']']), port.parse().ok()?))
    })
}

/// The host and port of each URL.
pub(crate) fn urls(line: &str) -> impl Iterator<Item = (&str, u16)> {
    line.split_whitespace().filter_map(|word| {
        let (before, rest) = word.split_once("://")?;
        let place = rest.rsplit('@').next()?.split(|c| !is_in_name(c) && c != ':').next()?;
        let usual = [("http", "80"), ("https", "443")]
            .into_iter()
            .find(|(scheme, _)| before.ends_with(scheme));
        let (host, port) = place.split_once(':').or_else(|| Some((place, usual?.1)))?;
        Some((host, port.parse().ok()?))
    })
}

/// Copies that editors, package scripts and people leave behind.
pub(crate) fn is_leftover(name: &str) -> bool {
    ["~", ".orig", ".old", ".swp", ".save", ".disabled", "-available"]
        .iter()
        .any(|end| name.ends_with(end))
        || [".dpkg-", ".ucf-", ".before-", ".bak", ".rpm"].iter().any(|part| name.contains(part))
}

#[cfg(test)]
mod tests {
    use wolfpack_host::script::without_comments;

    use super::*;

    #[test]
    fn paths_are_found_in_any_syntax() {
        for (line, found) in [
            ("bind :443 ssl crt /etc/ssl/a.pem", "/etc/ssl/a.pem"),
            ("ssl_cert = </etc/a.pem", "/etc/a.pem"),
            ("fastcgi_pass unix:/run/php.sock;", "/run/php.sock"),
            ("EnvironmentFile=-/etc/default/app", "/etc/default/app"),
            ("root \"/srv/My Site\";", "/srv/My Site"),
            ("log file = /var/log/samba/log.%m", "/var/log/samba"),
            ("include /etc/app/*.conf;", "/etc/app/*.conf"),
            ("#!/opt/venv/bin/python", "/opt/venv/bin/python"),
            ("url: file:///srv/ä/b", "/srv/ä/b"),
            ("proxy_pass http://back/etc/app; allow 10.0.0.0/8; root $base/etc/app", ""),
        ] {
            assert_eq!(paths(line).next().unwrap_or_default(), found, "{line}");
        }
    }

    #[test]
    fn a_password_in_a_url_is_not_taken_for_its_host() {
        let line = "DB='pg://me.x:1234/5@db.lan:5432/shop' https://api.lan/v1;";
        assert_eq!(Vec::from_iter(urls(line)), [("db.lan", 5432), ("api.lan", 443)]);
    }

    #[test]
    fn comments_line_endings_and_a_nodes_own_names_are_no_difference() {
        let on = |text, name: &str, ip: &str| {
            without_identity(&without_comments(text), &[name.into(), ip.into()].into())
        };
        let first = on("name a\nbind 10.0.0.1:80\nserver-id=1\n", "a", "10.0.0.1");
        assert_eq!(
            first,
            on(
                "\u{feff}# mine\r\nname b # here\r\n\r\n  bind 10.0.0.2:80\r\nserver_id=2",
                "b",
                "10.0.0.2"
            )
        );
        assert_ne!(first, on("name b\nbind 10.0.0.2:81\n", "b", "10.0.0.2"));
        assert_ne!(first, on("name b\nbind 10.0.0.21:80\n", "b", "10.0.0.2"));
    }

    #[test]
    fn secrets_and_logs_are_told_from_settings() {
        assert!(
            ["stats auth admin:x", "-----BEGIN EC PRIVATE KEY-----", "url=pg://me:x@db"]
                .into_iter()
                .all(may_have_secret)
        );
        assert!(!may_have_secret(
            "server_tokens off; auth_basic_user_file .htpasswd; proxy_pass http://b;"
        ));
        assert!(["app.log.2.gz", "error_log", "__pycache__", "logs"].into_iter().all(is_output));
        assert!(!["catalog", "log.conf", "cache.py", "16384"].into_iter().any(is_output));
    }
}
