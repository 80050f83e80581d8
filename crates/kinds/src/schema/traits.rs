//! Traits of a resource type: the special handling that the cluster gives its resources, and the
//! properties involved. Types declare it here so that no higher-level crate has to recognise a type
//! by name.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::tree::{TreeOp, TreeValue};

use super::{Origin, Text, TypeSchema};

/// Name of the value beside the schema of a registered type that holds its traits, each as a string. Releases that
/// do not know the value, or one of the strings, skip it.
pub const TRAITS_VALUE: &str = "Traits";

/// What is special about a resource type. A string is the name of one of its properties.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Traits {
    /// Names the disk that it reserves for its node. The group runs only where that disk is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<Text>,
    /// The IP address that it brings to its node. Only one resource can have it, and it is announced again when the
    /// members of the cluster change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<Text>,
    /// The command line that it runs. Some commands only ask another daemon to do the work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<Text>,
    /// Names the node whose data is copied first. It runs on every node, and a record says which
    /// copies are up to date.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_copy: Option<Text>,
    /// The group whose instance it promotes. Its own group runs only where that is allowed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promotes: Option<Text>,
    /// May contain passwords. Of types that are not built in, all properties may.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secret: Vec<Text>,
    /// Read from the database while it is online, so a change needs no restart.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub live: Vec<Text>,
    /// It spreads connections over servers, and takes new properties while it is online.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub balances: bool,
    /// It directs clients to the owner. Its monitor learns since when that has the group.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub steers: bool,
    /// A planned move waits until it has gone ahead to the new owner.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub migrates: bool,
    /// Its monitor gets the addresses of the resources on which it depends.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub takes_addresses: bool,
    /// Another daemon does its work, unless a resource says otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub runs_outside: bool,
    /// The guard can stop what another daemon does for it, also when its monitor is dead. OCF agents need not say so.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stops_outside: bool,
}

impl Traits {
    /// Nothing is special about the type.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// The properties that it names.
    pub(super) fn properties(&self) -> impl Iterator<Item = &Text> {
        [&self.disk, &self.address, &self.command].into_iter().flatten().chain(&self.secret)
    }

    fn strings(&self) -> Vec<String> {
        let one = |name: &str, property: &Text| format!("{name}={property}");
        let named = [("disk", &self.disk), ("address", &self.address), ("command", &self.command)];
        let named = named.into_iter().filter_map(|(name, p)| Some(one(name, p.as_ref()?)));
        let secret = self.secret.iter().map(|p| one("secret", p));
        let flags = [
            ("takes-addresses", self.takes_addresses),
            ("runs-outside", self.runs_outside),
            ("stops-outside", self.stops_outside),
        ];
        let flags = flags.into_iter().filter(|(_, set)| *set).map(|(name, _)| name.to_owned());
        named.chain(secret).chain(flags).collect()
    }

    /// Reads what [`TypeSchema::traits_value`] has written; what is no such value says nothing.
    #[must_use]
    pub fn of_value(value: Option<&TreeValue>) -> Self {
        let mut traits = Self::default();
        let Some(TreeValue::MultiSz(strings)) = value else { return traits };
        for text in strings {
            let (name, property) = text.split_once('=').unwrap_or((text, ""));
            let property: Text = property.to_owned().into();
            match name {
                "disk" => traits.disk = Some(property),
                "address" => traits.address = Some(property),
                "command" => traits.command = Some(property),
                "secret" => traits.secret.push(property),
                "takes-addresses" => traits.takes_addresses = true,
                "runs-outside" => traits.runs_outside = true,
                "stops-outside" => traits.stops_outside = true,
                _ => {}
            }
        }
        traits
    }
}

impl TypeSchema {
    /// What beside the schema of a registered type says its traits.
    #[must_use]
    pub fn traits_value(&self) -> TreeOp {
        let value = TreeValue::MultiSz(self.traits.strings());
        TreeOp::SetValue { key: self.key(), name: TRAITS_VALUE.into(), value }
    }

    /// Whether its code is part of this release.
    #[must_use]
    pub fn is_built_in(&self) -> bool {
        self.origin == Origin::BuiltIn
    }

    /// Whether its resources announce again that they are here when the members of the cluster have changed. A
    /// plug-in decides itself what that means.
    #[must_use]
    pub const fn is_announced(&self) -> bool {
        self.traits.address.is_some() || matches!(self.origin, Origin::Library { .. })
    }

    /// The disk that a resource names.
    #[must_use]
    pub fn disk<'a>(&self, properties: &'a BTreeMap<String, String>) -> Option<&'a String> {
        properties.get(&**self.traits.disk.as_ref()?)
    }

    /// The address that a resource brings, as it is written there.
    #[must_use]
    pub fn address<'a>(&self, properties: &'a BTreeMap<String, String>) -> Option<&'a String> {
        properties.get(&**self.traits.address.as_ref()?)
    }

    /// The command line that a resource runs.
    #[must_use]
    pub fn command<'a>(&self, properties: &'a BTreeMap<String, String>) -> Option<&'a String> {
        properties.get(&**self.traits.command.as_ref()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::built_in as kinds;

    #[test]
    fn traits_are_read_again_and_what_is_unknown_is_skipped() {
        let all = Traits {
            disk: Some("device".into()),
            address: Some("ip".into()),
            command: Some("run".into()),
            secret: vec!["key".into(), "word".into()],
            takes_addresses: true,
            runs_outside: true,
            stops_outside: true,
            ..Traits::default()
        };
        for traits in [all, Traits::default()] {
            let schema = TypeSchema { traits, ..kinds::all()[0].clone() };
            let TreeOp::SetValue { value, .. } = schema.traits_value() else { panic!("no value") };
            assert_eq!(Traits::of_value(Some(&value)), schema.traits);
        }
        let later = TreeValue::MultiSz(vec!["floats".into(), "moon=x".into(), "address=ip".into()]);
        let known = Traits { address: Some("ip".into()), ..Traits::default() };
        assert_eq!(Traits::of_value(Some(&later)), known);
        assert!(Traits::of_value(Some(&TreeValue::Dword(1))).is_none());
        assert!(Traits::of_value(None).is_none());
    }
}
