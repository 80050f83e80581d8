//! Provider Address: has a provider send a floating address to the owner, by a script with `get` and `set`.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_types::policy::Policy;

use super::{BuiltIn, Given, accept, described, items, value};
use crate::equipment::Equipment;
use crate::hold::Held;
use crate::properties::{bad, variables};
use crate::schema::{PropertyError, Traits, TypeSchema, ValueKind, optional, typed};

pub const NAME: &str = "provider-address";

pub(super) const TYPE: BuiltIn = BuiltIn {
    held: |_| Held::Yes,
    schema,
    check: |given| read(given).map(drop),
    equipment: |given| Some(Equipment::Program(read(given).ok()?.script)),
    sole: None,
};

fn schema() -> TypeSchema {
    let time = |name, default, doc| {
        typed(name, ValueKind::Integer { min: 100, max: 600_000 }, false, Some(default), doc)
    };
    let properties = vec![
        typed(
            "script",
            ValueKind::Path,
            true,
            None,
            "With 'get' it prints the present target; with 'set' it makes that $WOLFPACK_TARGET.",
        ),
        optional(
            "targets",
            "The provider's name for each node: NODE=TARGET, separated by commas (default: the node's name).",
            None,
        ),
        optional(
            "environment",
            "Additional environment variables: NAME=VALUE, separated by semicolons.",
            None,
        ),
        time("interval_ms", "2000", "Milliseconds between two calls after a takeover."),
        time("timeout_ms", "20000", "Milliseconds that one call may take."),
    ];
    TypeSchema {
        traits: Traits { secret: vec!["environment".into()], steers: true, ..Traits::default() },
        policy: Policy { looks_alive_ms: 1000, ..Policy::default() },
        ..described(NAME, "Has a provider send a floating address to the owner.", properties)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProviderProperties {
    pub script: String,
    /// By node.
    pub targets: BTreeMap<String, String>,
    pub environment: Vec<(String, String)>,
    pub interval: Duration,
    pub timeout: Duration,
}

fn targets(list: &str) -> Result<BTreeMap<String, String>, String> {
    let mut all = BTreeMap::<String, String>::new();
    for item in items(list) {
        let pair = item.split_once('=').map(|(node, target)| (node.trim(), target.trim()));
        let (node, target) = pair
            .filter(|(node, target)| {
                wolfpack_types::valid_name(node) && !target.is_empty() && !target.contains('=')
            })
            .ok_or_else(|| format!("'{}' is not NODE=TARGET", item.escape_debug()))?;
        if all.values().any(|other| other == target)
            || all.insert(node.into(), target.into()).is_some()
        {
            return Err(format!("'{}' repeats a node or a target", item.escape_debug()));
        }
    }
    Ok(all)
}

/// # Errors
/// What is wrong with the properties.
pub fn read(given: &Given) -> Result<ProviderProperties, PropertyError> {
    accept(NAME, given)?;
    let get = |name: &str| value(NAME, given, name);
    let time = |name: &str| Duration::from_millis(get(name).parse().unwrap_or_default());
    Ok(ProviderProperties {
        script: get("script").into(),
        targets: targets(get("targets")).map_err(|why| bad("targets", why))?,
        environment: variables(get("environment"))?,
        interval: time("interval_ms"),
        timeout: time("timeout_ms"),
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_node_has_a_target_of_its_own() {
        assert_eq!(super::targets(" a = 1, b=2,").unwrap()["a"], "1");
        for wrong in ["a", "a=", "a=1;b=2", "a=1,a=2", "a=1,b=1"] {
            super::targets(wrong).unwrap_err();
        }
    }
}
