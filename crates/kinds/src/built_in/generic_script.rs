//! Generic Script: a script that starts, stops and checks an application.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::{BuiltIn, accept, described};
use crate::equipment::Equipment;
use crate::hold::Held;
use crate::properties::{ProcessProperties, variables};
use crate::schema::{PropertyError, Traits, TypeSchema, ValueKind, optional, typed};

/// Its name.
pub const NAME: &str = "generic-script";

pub(super) const TYPE: BuiltIn = BuiltIn {
    held: |_| Held::IfSet,
    schema,
    check: |given| read(given).map(drop),
    equipment: |given| Some(Equipment::Program(read(given).ok()?.script.display().to_string())),
    sole: None,
};

fn schema() -> TypeSchema {
    let properties = vec![
        typed(
            "script",
            ValueKind::Path,
            true,
            None,
            "The executable. It is called with one argument; exit status 0 means success.",
        ),
        typed(
            "init_script",
            ValueKind::Boolean,
            false,
            Some("false"),
            "Whether it takes start, stop and status like an init script, instead of online, \
             offline, terminate, looks-alive and is-alive.",
        ),
        optional(
            "environment",
            "Additional environment variables: NAME=VALUE, separated by semicolons.",
            None,
        ),
    ];
    TypeSchema {
        runs_processes: true,
        traits: Traits {
            secret: vec!["script".into(), "init_script".into(), "environment".into()],
            stops_outside: true,
            ..Traits::default()
        },
        ..described(NAME, "A script that starts, stops and checks an application.", properties)
    }
}

/// Checked properties of a Generic Script.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScriptProperties {
    pub script: PathBuf,
    /// It knows the verbs of init scripts.
    pub init: bool,
    pub environment: Vec<(String, String)>,
    pub process: ProcessProperties,
}

/// Makes properties into checked values.
///
/// # Errors
/// What is wrong with them.
pub fn read(given: &BTreeMap<String, String>) -> Result<ScriptProperties, PropertyError> {
    accept(NAME, given)?;
    let get = |name: &str| given.get(name).map(String::as_str);
    Ok(ScriptProperties {
        script: get("script").unwrap_or_default().into(),
        init: get("init_script") == Some("true"),
        environment: variables(get("environment").unwrap_or_default())?,
        process: ProcessProperties::of(given),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::built_in::tests::{props, refused};

    #[test]
    fn a_script_has_an_absolute_path() {
        let given = props(&[("script", "/srv/app"), ("init_script", "true")]);
        let script = read(&given).unwrap();
        assert_eq!((script.script, script.init), ("/srv/app".into(), true));
        assert!(refused(NAME, &[("script", "app")]).contains("not absolute"));
    }
}
