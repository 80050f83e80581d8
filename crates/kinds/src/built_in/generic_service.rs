//! Generic Service: a systemd service, timer or socket that runs where its resource is online.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_types::secrets::Secret;

use super::{BuiltIn, DRAIN, accept, described, drain};
use crate::equipment::Equipment;
use crate::health::{self, Check};
use crate::hold::Held;
use crate::properties::{bad, measure_load};
use crate::schema::{PropertyError, Traits, TypeSchema, ValueKind, optional, required, typed};
use crate::sole::Sole;

/// Its name.
pub const NAME: &str = "generic-service";
/// In the run directory: has a file for each unit while that may run on this node.
pub const PERMITS: &str = "units";
pub(super) const PREPARE: &str = "prepare";
/// Debian's unit closes its ports, and then waits 5 s for its slowest client.
const NGINX_DRAIN_MS: u64 = 100;

pub(super) const TYPE: BuiltIn = BuiltIn {
    held,
    schema,
    check: |given| read(given).map(drop),
    equipment: |given| Some(Equipment::Unit(read(given).ok()?.unit)),
    sole: Some(|given| read(given).into_iter().map(|p| Sole::on_node("unit", p.unit)).collect()),
};

fn schema() -> TypeSchema {
    let unit = required("unit", "The service, timer or socket of systemd, such as nginx.service.");
    let doc = "A systemd service that runs while the resource is online.";
    let drain = typed(
        DRAIN,
        ValueKind::Integer { min: 0, max: 3_600_000 },
        false,
        None,
        "Milliseconds after which a unit that is still stopping gets SIGTERM; 0 for never. Only \
         nginx.service has a default: 100.",
    );
    let prepare = optional(
        PREPARE,
        "A command that runs before a planned move, while the unit still serves, or 'none'. Only \
         postgresql@ has a default: a checkpoint.",
        None,
    );
    let properties =
        [unit, measure_load()].into_iter().chain(health::SCHEMA).chain([drain, prepare]).collect();
    TypeSchema {
        traits: Traits { secret: vec![health::CHECK.into(), PREPARE.into()], ..Traits::default() },
        ..described(NAME, doc, properties)
    }
}

/// Checked properties of a Generic Service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServiceProperties {
    /// With its ending.
    pub unit: String,
    pub check: Option<Check>,
    pub drain: Option<Duration>,
    /// A program and its arguments.
    pub prepare: Option<(String, Vec<Secret>)>,
}

/// Makes properties into checked values.
///
/// # Errors
/// What is wrong with them.
pub fn read(given: &BTreeMap<String, String>) -> Result<ServiceProperties, PropertyError> {
    accept(NAME, given)?;
    let unit = unit(given.get("unit").map_or("", String::as_str))?;
    let drain = drain(given, if unit == "nginx.service" { NGINX_DRAIN_MS } else { 0 });
    let line = match super::value(NAME, given, PREPARE) {
        "" => checkpoint(&unit),
        line => (!line.eq_ignore_ascii_case("none")).then(|| line.to_owned()),
    };
    let prepare = line.as_deref().map(health::command).transpose();
    let prepare = prepare
        .map_err(|why| bad(PREPARE, why))?
        .map(|(program, arguments)| (program, arguments.into_iter().map(Secret::from).collect()));
    Ok(ServiceProperties { unit, check: Check::of(given)?, drain, prepare })
}

/// The second checkpoint writes what has changed during the first.
fn checkpoint(unit: &str) -> Option<String> {
    let (version, name) =
        unit.strip_prefix("postgresql@")?.strip_suffix(".service")?.split_once('-')?;
    Some(format!(
        "setpriv --reuid=postgres --regid=postgres --init-groups psql --cluster '{version}/{name}' \
         -Xqw -cCHECKPOINT -cCHECKPOINT"
    ))
}

fn held(given: &BTreeMap<String, String>) -> Held {
    if given.get("unit").is_some_and(|unit| unit.ends_with(".socket")) {
        Held::Never("systemd would accept its connections during a hold")
    } else {
        Held::Yes
    }
}

/// A unit's name as systemd.unit(5) has them; without an ending it is a service.
fn unit(name: &str) -> Result<String, PropertyError> {
    let unit = if name.contains('.') { name.to_owned() } else { format!("{name}.service") };
    let good = |c: char| c.is_ascii_alphanumeric() || ":-_.\\@".contains(c);
    let endings = [".service", ".timer", ".socket"];
    let stem = endings.iter().find_map(|ending| unit.strip_suffix(ending)).unwrap_or_default();
    if stem.is_empty() || unit.len() > 255 || !unit.chars().all(good) || stem.starts_with('-') {
        let shown: String = name.chars().take(80).collect();
        return Err(bad(
            "unit",
            format!("'{shown}' is not a service, timer or socket such as nginx.service"),
        ));
    }
    if stem.ends_with('@') {
        return Err(bad(
            "unit",
            format!("'{unit}' is a template; use an instance, such as {stem}1"),
        ));
    }
    Ok(unit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::built_in::tests::{props, refused};

    #[test]
    fn a_unit_is_a_service_that_can_be_started() {
        let of = |unit| read(&props(&[("unit", unit)])).unwrap().unit;
        assert_eq!(
            (of("nginx"), of("db@1.service")),
            ("nginx.service".into(), "db@1.service".into())
        );
        assert_eq!((of("a.timer"), of("a.socket")), ("a.timer".into(), "a.socket".into()));
        for (unit, why) in [("a.mount", "not a service, timer"), ("db@.timer", "is a template")] {
            assert!(refused(NAME, &[("unit", unit)]).contains(why), "{unit}");
        }
    }
}
