//! Properties of a File Share: the directory shared over NFS or SMB, its clients, and its options.
//! The programs that receive the options interpret them; this module only ensures that an option
//! cannot be parsed as something else.

use std::collections::BTreeMap;

use super::{BuiltIn, accept, described};
use crate::hold::Held;
use crate::properties::bad;
use crate::schema::{PropertyError, TypeSchema, ValueKind, optional, typed};

/// Its name.
pub const NAME: &str = "file-share";

pub(super) const TYPE: BuiltIn = BuiltIn {
    held: |_| Held::IfSet,
    schema,
    check: |given| read(given).map(drop),
    equipment: |_| None,
    sole: None,
};

fn schema() -> TypeSchema {
    let protocols = ValueKind::Choice(vec!["nfs".into(), "smb".into()]);
    let properties = vec![
        typed("path", ValueKind::Path, true, None, "The directory that is shared."),
        typed(
            "protocol",
            protocols,
            true,
            None,
            "nfs: the kernel's NFS server; smb: Samba. The server itself runs on every node.",
        ),
        optional(
            "clients",
            "NFS: clients that may mount it, separated by blanks: addresses, networks, names \
             (exports(5)).",
            None,
        ),
        optional(
            "options",
            "NFS: options of exports(5), separated by commas (default: rw,sync,no_subtree_check). SMB: \
             parameters of smb.conf(5), separated by semicolons, such as 'read only = no'.",
            None,
        ),
        optional(
            "share",
            "SMB: the name that clients use (default: the name of the resource).",
            None,
        ),
        optional(
            "fsid",
            "NFS: identifies the file system in file handles, on every node: a number, or 32 \
             hexadecimal digits (default: the identity of the resource).",
            None,
        ),
    ];
    described(NAME, "A directory that clients reach over NFS or SMB.", properties)
}

/// Checked properties of a File Share.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareProperties {
    /// Absolute, without a slash at its end.
    pub path: String,
    pub protocol: Protocol,
}

/// What belongs to one protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Protocol {
    Nfs { clients: Vec<String>, options: String, fsid: Option<String> },
    Smb { share: Option<String>, parameters: Vec<(String, String)> },
}

const NFS_OPTIONS_DEFAULT: &str = "rw,sync,no_subtree_check";
const CLIENTS_MAX: usize = 64;
/// The longest name that clients of SMB take.
const SHARE_NAME_MAX: usize = 80;

/// Makes properties into checked values.
///
/// # Errors
/// What is wrong with them, each or together.
pub fn read(given: &BTreeMap<String, String>) -> Result<ShareProperties, PropertyError> {
    accept(NAME, given)?;
    parse(&|name: &str| given.get(name).map(String::as_str))
}

fn parse<'a>(get: &impl Fn(&str) -> Option<&'a str>) -> Result<ShareProperties, PropertyError> {
    let path = path(get("path").unwrap_or_default())?;
    let foreign = |names: &[&str], protocol: &str| match names.iter().find(|n| get(n).is_some()) {
        Some(name) => Err(bad(name, format!("is not for shares by {protocol}"))),
        None => Ok(()),
    };
    let protocol = if get("protocol") == Some("nfs") {
        foreign(&["share"], "nfs")?;
        if path.contains(|c: char| c.is_whitespace() || "\"'#".contains(c)) {
            return Err(bad("path", "contains blanks or quotes, which NFS does not support"));
        }
        Protocol::Nfs {
            clients: clients(get("clients").unwrap_or_default())?,
            options: nfs_options(get("options").unwrap_or(NFS_OPTIONS_DEFAULT))?,
            fsid: get("fsid").map(fsid).transpose()?,
        }
    } else {
        foreign(&["clients", "fsid"], "smb")?;
        Protocol::Smb {
            share: get("share").map(share_name).transpose()?,
            parameters: parameters(get("options").unwrap_or_default())?,
        }
    };
    Ok(ShareProperties { path, protocol })
}

fn path(text: &str) -> Result<String, PropertyError> {
    let parts = text.strip_prefix('/').unwrap_or_default().trim_end_matches('/');
    if parts.is_empty() || parts.split('/').any(|p| matches!(p, "" | "." | "..")) {
        return Err(bad("path", format!("'{text}' is not a directory that can be shared")));
    }
    // Samba would put something else in the place of %U, and join lines at a backslash.
    if parts.contains(|c: char| c.is_control() || "%\\".contains(c)) {
        return Err(bad("path", "contains '%', a backslash or a control character"));
    }
    Ok(format!("/{parts}"))
}

fn clients(text: &str) -> Result<Vec<String>, PropertyError> {
    let all: Vec<String> = text.split_whitespace().map(Into::into).collect();
    if all.is_empty() || all.len() > CLIENTS_MAX {
        let why = format!("NFS needs 1 to {CLIENTS_MAX} clients, such as 10.77.0.0/24 ('*': all)");
        return Err(bad("clients", why));
    }
    let good = |c: char| c.is_ascii_alphanumeric() || ".:/-_*?@".contains(c);
    match all.iter().find(|c| c.starts_with('-') || !c.chars().all(good)) {
        Some(client) => {
            let shown: String = client.chars().take(80).collect();
            Err(bad("clients", format!("'{shown}' is not an address, network or host name")))
        }
        None => Ok(all),
    }
}

fn nfs_options(text: &str) -> Result<String, PropertyError> {
    for option in text.split(',') {
        let good = |c: char| c.is_ascii_alphanumeric() || "_=:-/.@+".contains(c);
        if option.is_empty() || !option.chars().all(good) {
            let shown: String = option.chars().take(80).collect();
            return Err(bad("options", format!("'{shown}' is not an option of exports(5)")));
        }
        if option.starts_with("fsid") {
            return Err(bad("options", "use the property fsid"));
        }
    }
    Ok(text.into())
}

/// As `exportfs` writes it into its table, by which the export is found again to be taken back.
fn fsid(text: &str) -> Result<String, PropertyError> {
    let shown: String = text.chars().take(80).collect();
    if text.len() == 32 && text.bytes().all(|b| b.is_ascii_hexdigit()) {
        if text.bytes().all(|b| b.is_ascii_digit()) {
            let why = format!(
                "exportfs would read '{shown}' as a number: use one with a letter (a to f)"
            );
            return Err(bad("fsid", why));
        }
        return Ok(text.to_ascii_lowercase());
    }
    // It reads numbers as C does, where a leading zero means octal, and writes them with a sign.
    let number = match text.strip_prefix('0').filter(|rest| !rest.is_empty()) {
        Some(octal) if octal.bytes().all(|b| b.is_ascii_digit()) => u32::from_str_radix(octal, 8),
        _ => text.parse(),
    };
    match number {
        Ok(number) if !text.starts_with('+') => Ok(number.cast_signed().to_string()),
        _ => {
            let why = format!("'{shown}' is neither a number nor 32 hexadecimal digits");
            Err(bad("fsid", why))
        }
    }
}

fn share_name(text: &str) -> Result<String, PropertyError> {
    let taken = ["global", "homes", "printers", "print$", "ipc$", "admin$"];
    let bad_char = |c: char| c.is_control() || "\"/\\[]:;|<>+=,?*%".contains(c);
    let good = (1..=SHARE_NAME_MAX).contains(&text.len())
        && text.trim() == text
        && !text.starts_with('-')
        && !text.contains(bad_char)
        && !taken.contains(&text.to_ascii_lowercase().as_str());
    if good {
        return Ok(text.into());
    }
    let shown: String = text.chars().take(80).collect();
    Err(bad("share", format!("'{shown}' is not a valid share name")))
}

fn parameters(text: &str) -> Result<Vec<(String, String)>, PropertyError> {
    let mut out = Vec::new();
    for part in text.split(';').filter(|p| !p.trim().is_empty()) {
        let (name, value) = part
            .split_once('=')
            .ok_or_else(|| bad("options", format!("'{}' is not NAME = VALUE", part.trim())))?;
        let name = name.trim();
        let value = value.trim();
        let good = |c: char| c.is_ascii_alphanumeric() || " :_-".contains(c);
        let whole = !value.contains(char::is_control) && !value.ends_with('\\');
        if name.is_empty() || !name.chars().all(good) || !whole {
            return Err(bad(
                "options",
                format!("'{}' is not a parameter of smb.conf", part.trim()),
            ));
        }
        // Samba takes them with any blanks and in any case.
        let plain = name.to_ascii_lowercase().replace([' ', '_'], "");
        if matches!(plain.as_str(), "path" | "directory" | "include" | "configfile" | "copy") {
            return Err(bad("options", format!("'{name}' cannot be set here")));
        }
        out.push((name.into(), value.into()));
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pairs: &[(&str, &'static str)]) -> Result<ShareProperties, String> {
        let get = |name: &str| pairs.iter().find(|(n, _)| *n == name).map(|(_, v)| *v);
        parse(&get).map_err(|e| e.to_string())
    }

    #[test]
    fn good_shares_are_understood() {
        let nfs = of(&[("path", "/srv/d/"), ("protocol", "nfs"), ("clients", "10.0.0.0/8  db")]);
        let want = Protocol::Nfs {
            clients: vec!["10.0.0.0/8".into(), "db".into()],
            options: NFS_OPTIONS_DEFAULT.into(),
            fsid: None,
        };
        assert_eq!(nfs, Ok(ShareProperties { path: "/srv/d".into(), protocol: want }));
        let options = ("options", "read only = no; valid users = @staff");
        let smb = of(&[("path", "/srv/My Files"), ("protocol", "smb"), options]).unwrap();
        let Protocol::Smb { parameters, .. } = smb.protocol else { panic!("not smb") };
        assert_eq!(parameters[1], ("valid users".into(), "@staff".into()));
    }

    /// What `exportfs` of nfs-utils 2.6.2 made of them.
    #[test]
    fn an_fsid_is_kept_as_the_server_s_table_has_it() {
        let uuid = "0A0b0c0d0a0b0c0d0a0b0c0d0a0b0c0d";
        for (text, want) in [
            ("0", "0"),
            ("7", "7"),
            ("007", "7"),
            ("010", "8"),
            ("2147483647", "2147483647"),
            ("3000000000", "-1294967296"),
            (uuid, &uuid.to_lowercase()),
        ] {
            assert_eq!(fsid(text).unwrap(), want, "{text}");
        }
        for text in ["", "+7", "08", "4294967296", "0+7", "7 ", &"1".repeat(32)] {
            assert!(fsid(text).is_err(), "{text}");
        }
    }

    #[test]
    fn what_would_mean_something_else_is_refused() {
        let cases = [
            ("nfs", "path", "/", "not a directory"),
            ("nfs", "path", "/srv/../etc", "not a directory"),
            ("nfs", "path", "/srv/My Files", "contains blanks"),
            ("smb", "path", "/srv/%U", "contains '%'"),
            ("nfs", "clients", " ", "needs 1 to"),
            ("nfs", "clients", "-a", "not an address"),
            ("nfs", "clients", "*(rw)", "not an address"),
            ("nfs", "options", "rw, sync", "not an option"),
            ("nfs", "options", "rw,fsid=0", "use the property fsid"),
            ("nfs", "fsid", "-1", "neither"),
            ("nfs", "share", "x", "not for shares by nfs"),
            ("smb", "clients", "*", "not for shares by smb"),
            ("smb", "share", "Global", "not a valid share name"),
            ("smb", "share", "a]\n[b", "not a valid share name"),
            ("smb", "options", "read only", "NAME = VALUE"),
            ("smb", "options", "a = b\n[global]", "not a parameter"),
            ("smb", "options", "a = b\\", "not a parameter"),
            ("smb", "options", "In Clude = /etc/x", "cannot be set"),
        ];
        for (protocol, name, value, want) in cases {
            let mut pairs = vec![(name, value), ("path", "/srv/d"), ("protocol", protocol)];
            if protocol == "nfs" {
                pairs.push(("clients", "*"));
            }
            let why = of(&pairs).unwrap_err();
            assert!(why.contains(want) && why.contains(name), "{name}={value}: {why}");
        }
    }
}
