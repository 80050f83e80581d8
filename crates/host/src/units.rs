//! Units as systemd has loaded them: the one parser of `systemctl show`.

use std::collections::BTreeMap;

use crate::{Error, Host, Program, Result};

/// systemd makes these users at each start, and gives them their files.
pub const DYNAMIC_USERS: std::ops::RangeInclusive<u32> = 61_184..=65_519;

/// The properties of a unit, or of systemd itself. Some have several lines.
#[derive(Clone, Debug, Default)]
pub struct Unit(BTreeMap<String, Vec<String>>);

impl Unit {
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let mut unit = Self::default();
        for (property, value) in text.lines().filter_map(|line| line.split_once('=')) {
            unit.0.entry(property.into()).or_default().push(value.into());
        }
        unit
    }

    pub fn lines(&self, property: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.0.get(property).into_iter().flatten().map(String::as_str)
    }

    /// Empty if the unit's type lacks the property.
    #[must_use]
    pub fn get(&self, property: &str) -> &str {
        self.lines(property).next().unwrap_or_default()
    }

    /// The items of these lists.
    pub fn words(&self, properties: &[&str]) -> impl Iterator<Item = &str> {
        properties.iter().flat_map(|property| self.lines(property)).flat_map(str::split_whitespace)
    }

    /// Also while it starts or stops.
    #[must_use]
    pub fn is_active(&self) -> bool {
        !["inactive", "failed"].contains(&self.get("ActiveState"))
    }

    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.get("UnitFileState") == "enabled"
    }
}

/// `systemctl show`, with all properties unless some are named. Without a unit it shows systemd.
#[must_use]
pub fn show(names: &[&str], properties: &[&str]) -> Program {
    let options = properties.iter().map(|property| format!("-p{property}"));
    Program::new("systemctl").arg("show").args(options).arg("--").args(names)
}

impl Host {
    /// With their `Id`, states and these properties. A name may be a pattern. A unit that does not exist
    /// has `LoadState=not-found`.
    pub fn units(&self, names: &[&str], properties: &[&str]) -> Result<Vec<Unit>> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let properties =
            [&["Id", "LoadState", "ActiveState", "UnitFileState"], properties].concat();
        let text = self.output(show(names, &properties))?.success()?;
        let units = Vec::from_iter(text.split_terminator("\n\n").map(Unit::parse));
        // In a chroot, systemctl ignores the command and succeeds.
        if units.len() < names.iter().filter(|name| !name.contains('*')).count() {
            return Err(Error::io("systemctl show", "its answer lacks units"));
        }
        Ok(units)
    }
}
