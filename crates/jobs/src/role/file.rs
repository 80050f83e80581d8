//! Finds and parses role files. `docs/role-files.md` describes the format.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use toml::{Spanned, Value};
use wolfpack_insight::lines::Lines;
use wolfpack_insight::text::{plain, utf16};
use wolfpack_types::text::plain_blanks;

/// A later one overrides.
const DIRECTORIES: [&str; 2] = ["/usr/share/wolfpack/roles", "/etc/wolfpack/roles"];
const BYTES_MAX: u64 = 32 << 10;

pub(super) type Text = Spanned<String>;

/// A role file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoleFile {
    #[serde(skip)]
    pub path: PathBuf,
    #[serde(skip)]
    text: String,
    pub about: String,
    #[serde(default)]
    pub packages: Vec<Text>,
    #[serde(default)]
    pub(super) users: Vec<Text>,
    #[serde(default)]
    pub(super) disable: Vec<Text>,
    #[serde(default)]
    pub(super) data: Vec<Text>,
    /// Directories that are on the group's disk if it has one, and otherwise in its list of files.
    #[serde(default)]
    pub(super) configuration: Vec<Text>,
    /// Paths for that list in any case. Each may be several, separated by semicolons.
    #[serde(default)]
    pub(super) files: Vec<Text>,
    /// The clients by which a cron job would use the application.
    #[serde(default)]
    pub(super) programs: Vec<String>,
    #[serde(default)]
    pub(super) replicated: Vec<Text>,
    pub(super) read_address: Option<Text>,
    pub(super) mount_options: Option<Text>,
    pub changes: Option<Text>,
    pub(super) note: Option<Text>,
    #[serde(default)]
    pub(super) address_last: bool,
    /// It is a virtual machine: it has no address, and its disk has no file system.
    #[serde(default)]
    pub guest: bool,
    #[serde(default)]
    pub parameter: BTreeMap<Text, Parameter>,
    #[serde(default)]
    pub(super) script: Scripts,
    #[serde(default)]
    pub(super) file: BTreeMap<Text, Text>,
    #[serde(default)]
    pub(super) resource: BTreeMap<Text, BTreeMap<String, Spanned<Value>>>,
    /// By `PARAMETER=VALUE`.
    #[serde(default)]
    pub(super) when: BTreeMap<Text, Case>,
}

/// What replaces the role's keys of the same names, if a parameter has a certain value.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Case {
    pub(super) packages: Option<Vec<Text>>,
    pub(super) data: Option<Vec<Text>>,
    pub(super) changes: Option<Text>,
    pub(super) note: Option<Text>,
    pub(super) script: Option<Scripts>,
    pub(super) file: Option<BTreeMap<Text, Text>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Parameter {
    pub about: String,
    /// None: it is required.
    pub default: Option<Text>,
    /// The default in a group that has no disk.
    pub(super) without_disk: Option<Text>,
    /// What the script `detect` finds takes the place of the default.
    #[serde(default)]
    pub detected: bool,
}

/// A role file that is another one with some words replaced.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Variant {
    like: Text,
    replace: Vec<(Text, String)>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Scripts {
    /// It is not stored with the role, because 0.2.0 refuses a script that it does not know.
    #[serde(skip_serializing)]
    pub(super) detect: String,
    /// Functions for `detect`, `verify`, `inspect` and `doors`.
    #[serde(skip_serializing)]
    common: String,
    /// These two are always those of today's file.
    #[serde(skip_serializing)]
    pub(super) doors: String,
    #[serde(skip_serializing)]
    pub(super) left: String,
    #[serde(skip_serializing)]
    try_login: String,
    /// These seven, and the one above, are stored as [`Checks`] and [`Later`].
    #[serde(skip_serializing)]
    inspect: String,
    #[serde(skip_serializing)]
    needs: String,
    #[serde(skip_serializing)]
    test: String,
    #[serde(skip_serializing)]
    confirm: String,
    #[serde(skip_serializing)]
    convert: String,
    #[serde(skip_serializing)]
    leave: String,
    #[serde(skip_serializing)]
    reconfigure: String,
    pub(crate) verify: String,
    pub(crate) prepare: String,
    pub(crate) restore: String,
    pub(crate) configure: String,
}

/// The scripts that change nothing, and are repeated in rehearsals.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Checks {
    pub inspect: String,
    pub needs: String,
    pub test: String,
}

/// The scripts that run after the start in the group, after an update, at a change, and at the end.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Later {
    pub(crate) confirm: String,
    pub(crate) convert: String,
    pub(crate) leave: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) reconfigure: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) try_login: String,
}

impl Scripts {
    /// The functions are stored with a script, because a node of an earlier release may run it.
    fn add_functions(&mut self) {
        let Self { common, detect, verify, inspect, doors, .. } = self;
        for script in [detect, verify, inspect, doors].into_iter().filter(|s| !s.is_empty()) {
            script.insert_str(0, common);
        }
        let Self {
            prepare, restore, configure, confirm, convert, leave, left, reconfigure, ..
        } = self;
        if leave.contains("plain_addresses") {
            leave.insert_str(0, include_str!("../scripts/plain.sh"));
        }
        if leave.contains("keep_containers") {
            leave.insert_str(0, include_str!("../scripts/plain-containers.sh"));
        }
        for script in [prepare, restore, configure, confirm, convert, leave, left, reconfigure] {
            if script.contains("as_owner") {
                script.insert_str(0, include_str!("../scripts/owner.sh"));
            }
        }
    }

    pub(super) fn later(&self) -> Later {
        Later {
            confirm: self.confirm.clone(),
            convert: self.convert.clone(),
            leave: self.leave.clone(),
            reconfigure: self.reconfigure.clone(),
            try_login: self.try_login.clone(),
        }
    }

    pub(super) fn checks(&self) -> Checks {
        Checks { inspect: self.inspect.clone(), needs: self.needs.clone(), test: self.test.clone() }
    }
}

/// The role files of this machine, by name.
#[must_use]
pub fn all() -> BTreeMap<String, PathBuf> {
    let files = DIRECTORIES.iter().flat_map(fs::read_dir).flatten().flatten().map(|e| e.path());
    let files =
        files.filter(|path| path.extension().is_some_and(|e| e.eq_ignore_ascii_case("toml")));
    files.filter_map(|path| Some((path.file_stem()?.to_str()?.to_lowercase(), path))).collect()
}

/// # Errors
/// There is no such role, or as [`read`].
pub fn find(name: &str) -> Result<RoleFile, String> {
    let missing = || format!("there is no role '{name}'; 'wolfpack role list' shows them all");
    read(all().get(&name.to_lowercase()).ok_or_else(missing)?)
}

/// # Errors
/// What is wrong with the file, and in which line.
pub fn read(path: &Path) -> Result<RoleFile, String> {
    let text = text_of(path)?;
    let keys = decode::<toml::Table>(path, text.clone());
    let is_variant = keys.is_ok_and(|(keys, _)| keys.contains_key("like"));
    let mut file = parse(path, if is_variant { vary(path, text)? } else { text })?;
    let of_cases = file.when.values_mut().flat_map(|case| &mut case.script);
    of_cases.chain([&mut file.script]).for_each(Scripts::add_functions);
    Ok(file)
}

/// The text that a [`Variant`] stands for. Its model is beside it, or shipped.
fn vary(path: &Path, text: String) -> Result<String, String> {
    let (Variant { like, replace }, text) = decode(path, text)?;
    let wrong = |item: &Text, why: &str| at(path, &text, &item.span(), why);
    let name = format!("{}.toml", like.get_ref());
    let places = [path.with_file_name(&name), Path::new(DIRECTORIES[0]).join(&name)];
    let model = places.iter().find(|model| *model != path && model.exists());
    let mut varied = text_of(model.ok_or_else(|| wrong(&like, "there is no such role"))?)?;
    for (old, new) in &replace {
        let count = varied.matches(old.get_ref()).count();
        if count == 0 || old.get_ref().is_empty() {
            return Err(wrong(old, &format!("{name} has no '{}'", old.get_ref())));
        }
        if (varied.len() - count * old.get_ref().len() + count * new.len()) as u64 > BYTES_MAX {
            return Err(wrong(old, &format!("the role gets longer than {} KiB", BYTES_MAX >> 10)));
        }
        varied = varied.replace(old.get_ref(), new);
    }
    Ok(varied)
}

fn text_of(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let shown = path.display();
    let read = File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|e| format!("cannot read {shown}: {e}"))? as u64 > BYTES_MAX {
        return Err(format!("{shown} is longer than {} KiB", BYTES_MAX >> 10));
    }
    let text = utf16(&bytes).or_else(|| String::from_utf8(bytes).ok());
    text.ok_or_else(|| format!("{shown} is not valid UTF-8"))
}

pub(super) fn parse(path: &Path, text: String) -> Result<RoleFile, String> {
    let (file, text) = decode(path, text)?;
    let file = RoleFile { path: path.into(), text, ..file };
    file.check().map(|()| file)
}

/// Also returns the text that the spans refer to.
fn decode<T: DeserializeOwned>(path: &Path, text: String) -> Result<(T, String), String> {
    let attempt = |text: String| match toml::from_str(&text) {
        Ok(file) => Ok((file, text)),
        Err(e) => Err(at(path, &text, &e.span().unwrap_or_default(), e.message())),
    };
    let text = plain(text);
    attempt(text.clone()).or_else(|_| attempt(plain_blanks(&text)))
}

fn at(path: &Path, text: &str, span: &Range<usize>, why: &str) -> String {
    format!("{}:{}: {why}", path.display(), Lines::new(text).of(span.start))
}

impl RoleFile {
    /// It has no resource, so it can only be added to a group.
    #[must_use]
    pub fn is_only_a_part(&self) -> bool {
        self.resource.is_empty()
    }

    /// With the defaults of its parameters.
    #[must_use]
    pub fn needs_disk(&self) -> bool {
        let is_empty = |p: &Parameter| {
            p.without_disk
                .as_ref()
                .or(p.default.as_ref())
                .is_some_and(|text| text.get_ref().is_empty())
        };
        self.data.iter().any(|path| {
            !self.parameter.iter().any(|(name, p)| {
                *path.get_ref() == format!("${{{}}}", name.get_ref()) && is_empty(p)
            })
        })
    }

    /// What moves to the group's disk, before parameters are put in.
    #[must_use]
    pub fn moving(&self) -> Vec<String> {
        self.configuration.iter().chain(&self.data).map(|path| path.get_ref().clone()).collect()
    }

    /// A mistake, with the place of the item that has it.
    pub(super) fn wrong<T>(&self, item: &Spanned<T>, why: &str) -> String {
        at(&self.path, &self.text, &item.span(), why)
    }
}
