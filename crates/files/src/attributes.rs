//! Reads and sets owners, modes, access control lists and extended attributes.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use nix::unistd::{Group, User};
use rustix::buffer::spare_capacity;
use rustix::fs::{XattrFlags, fgetxattr, flistxattr, flistxattr_query, fremovexattr, fsetxattr};
use rustix::io::Errno;

use crate::manifest::Attributes;
use crate::nofollow;

/// The kernel's limit for a value, and for the list of names.
const EXTENDED_BYTES_MAX: usize = 64 << 10;
/// Each machine has these for itself.
const LOCAL: [&str; 4] = ["security.selinux", "security.ima", "security.evm", "trusted.overlay."];
const ACL: &[u8] = b"system.posix_acl_";
/// The kernel's form of a list: this version, and for each entry its tag, rights and number.
const ACL_VERSION: u32 = 2;
const ACL_USER: u16 = 0x02;
const ACL_GROUP: u16 = 0x08;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Kind {
    User,
    Group,
}

/// The names and numbers of users and groups, for one pass. One without a name goes by its number.
#[derive(Default)]
pub(crate) struct Accounts {
    names: BTreeMap<(Kind, u32), String>,
    numbers: BTreeMap<(Kind, String), u32>,
}

impl Accounts {
    fn name(&mut self, kind: Kind, number: u32) -> Result<String> {
        if let Some(name) = self.names.get(&(kind, number)) {
            return Ok(name.clone());
        }
        let name = match kind {
            Kind::User => User::from_uid(number.into())?.map(|user| user.name),
            Kind::Group => Group::from_gid(number.into())?.map(|group| group.name),
        };
        let name = name.unwrap_or_else(|| number.to_string());
        self.names.insert((kind, number), name.clone());
        Ok(name)
    }

    fn number(&mut self, kind: Kind, name: &str) -> Result<u32> {
        if let Some(number) = self.numbers.get(&(kind, name.into())) {
            return Ok(*number);
        }
        let (number, noun) = match kind {
            Kind::User => (User::from_name(name)?.map(|user| user.uid.as_raw()), "user"),
            Kind::Group => (Group::from_name(name)?.map(|group| group.gid.as_raw()), "group"),
        };
        let number = number.or_else(|| name.parse().ok());
        let number = number.ok_or_else(|| anyhow!("the node has no {noun} '{name}'"))?;
        self.numbers.insert((kind, name.into()), number);
        Ok(number)
    }

    /// A number may have no name on the owner, or several names here. It keeps the owner's.
    fn name_like(&mut self, kind: Kind, number: u32, former: Option<&String>) -> Result<String> {
        match former.filter(|former| self.number(kind, former).is_ok_and(|its| its == number)) {
            Some(former) => Ok(former.clone()),
            None => self.name(kind, number),
        }
    }

    pub(crate) fn owner(&mut self, attributes: &Attributes) -> Result<(u32, u32)> {
        let user = self.number(Kind::User, &attributes.user)?;
        Ok((user, self.number(Kind::Group, &attributes.group)?))
    }

    /// Fails if the node lacks a user or group that they name.
    pub(crate) fn check(&mut self, attributes: &Attributes) -> Result<()> {
        self.owner(attributes)?;
        for (name, value) in &attributes.extended {
            if name.as_bytes().starts_with(ACL) {
                self.acl_with_numbers(str::from_utf8(value)?)?;
            }
        }
        Ok(())
    }

    pub(crate) fn of_directory(&mut self, path: &Path) -> Result<Attributes> {
        let directory = nofollow::open_directory(path)?;
        self.read(Some(&directory), &directory.metadata()?, None)
    }

    /// `file`: None for a link, which has only an owner.
    pub(crate) fn read(
        &mut self,
        file: Option<&File>,
        about: &Metadata,
        former: Option<&Attributes>,
    ) -> Result<Attributes> {
        let mut attributes = Attributes {
            user: self.name_like(Kind::User, about.uid(), former.map(|a| &a.user))?,
            group: self.name_like(Kind::Group, about.gid(), former.map(|a| &a.group))?,
            mode: about.mode() & 0o7777,
            extended: Vec::new(),
        };
        let Some(file) = file else { return Ok(attributes) };
        for name in extended_names(file)? {
            let mut value = Vec::with_capacity(EXTENDED_BYTES_MAX);
            fgetxattr(file, &name, spare_capacity(&mut value))?;
            value.shrink_to_fit();
            if name.as_bytes().starts_with(ACL) {
                value = self.acl_with_names(&value)?.into();
            }
            attributes.extended.push((name, value));
        }
        attributes.extended.sort();
        Ok(attributes)
    }

    pub(crate) fn set(&mut self, file: &File, attributes: &Attributes) -> Result<()> {
        // First, because a new owner clears capabilities and the set-user-ID bit.
        let (user, group) = self.owner(attributes)?;
        fchown(file, Some(user), Some(group))?;
        for name in extended_names(file)? {
            if attributes.extended.iter().all(|(wanted, _)| *wanted != name) {
                fremovexattr(file, &name)?;
            }
        }
        for (name, value) in &attributes.extended {
            let value = if name.as_bytes().starts_with(ACL) {
                &self.acl_with_numbers(str::from_utf8(value)?)?
            } else {
                value
            };
            fsetxattr(file, name, value, XattrFlags::empty())
                .with_context(|| format!("its attribute {}", name.display()))?;
        }
        Ok(file.set_permissions(Permissions::from_mode(attributes.mode))?)
    }

    /// A line of `TAG:RIGHTS:NAME` for each entry.
    fn acl_with_names(&mut self, value: &[u8]) -> Result<String> {
        let mut lines = Vec::new();
        for entry in value.get(4..).unwrap_or_default().as_chunks().0 {
            let [t0, t1, rights, _, number @ ..]: [u8; 8] = *entry;
            let tag = u16::from_le_bytes([t0, t1]);
            let name = match tag {
                ACL_USER => self.name(Kind::User, u32::from_le_bytes(number))?,
                ACL_GROUP => self.name(Kind::Group, u32::from_le_bytes(number))?,
                _ => String::new(),
            };
            lines.push(format!("{tag:02}:{rights}:{name}\n"));
        }
        lines.sort();
        Ok(lines.concat())
    }

    fn acl_with_numbers(&mut self, text: &str) -> Result<Vec<u8>> {
        let mut entries: Vec<(u16, u32, u16)> = Vec::new();
        for line in text.lines() {
            let mut fields = line.splitn(3, ':');
            let mut next = || fields.next().context("its access control list is damaged");
            let tag = next()?.parse()?;
            let rights = next()?.parse()?;
            let number = match tag {
                ACL_USER => self.number(Kind::User, next()?)?,
                ACL_GROUP => self.number(Kind::Group, next()?)?,
                _ => u32::MAX,
            };
            entries.push((tag, number, rights));
        }
        entries.sort_unstable();
        let mut value = ACL_VERSION.to_le_bytes().to_vec();
        for (tag, number, rights) in entries {
            value.extend(
                [&tag.to_le_bytes()[..], &rights.to_le_bytes(), &number.to_le_bytes()].concat(),
            );
        }
        Ok(value)
    }
}

fn extended_names(file: &File) -> Result<Vec<OsString>> {
    if matches!(flistxattr_query(file), Ok(0) | Err(Errno::NOTSUP)) {
        return Ok(Vec::new());
    }
    let mut list: Vec<u8> = Vec::with_capacity(EXTENDED_BYTES_MAX);
    flistxattr(file, spare_capacity(&mut list))?;
    let travels = |name: &&[u8]| {
        !name.is_empty() && !LOCAL.iter().any(|local| name.starts_with(local.as_bytes()))
    };
    let names = list.split(|&byte| byte == 0).filter(travels);
    Ok(names.map(|name| OsStr::from_bytes(name).into()).collect())
}
