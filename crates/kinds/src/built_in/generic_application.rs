//! Generic Application: a program that runs as long as its resource is online.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::{BuiltIn, accept, described};
use crate::equipment::Equipment;
use crate::health::{self, Check};
use crate::hold::Held;
use crate::properties::{ProcessProperties, bad, variables};
use crate::schema::{PropertyError, Traits, TypeSchema, ValueKind, optional, required, typed};

/// Its name.
pub const NAME: &str = "generic-application";

/// How long it may take to end after SIGTERM, where its owner does not say.
const STOP_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

/// The longest stop timeout: one hour.
const STOP_TIMEOUT_MS_MAX: u64 = 3_600_000;

pub(super) const TYPE: BuiltIn = BuiltIn {
    held: |_| Held::Yes,
    schema,
    check: |given| read(given).map(drop),
    equipment: |given| Some(Equipment::Program(read(given).ok()?.program)),
    sole: None,
};

fn schema() -> TypeSchema {
    let mut properties = vec![
        required(
            "command",
            "Program (absolute path, or a name found in PATH) and arguments, with quotes and \
             backslashes as in a shell. It is not run by a shell.",
        ),
        typed("directory", ValueKind::Path, false, Some("/"), "Its working directory, absolute."),
        typed(
            "stop_timeout_ms",
            ValueKind::Integer { min: 0, max: STOP_TIMEOUT_MS_MAX.cast_signed() },
            false,
            Some("5000"),
            "Milliseconds between SIGTERM and SIGKILL when it is taken offline.",
        ),
        optional(
            "environment",
            "Additional environment variables: NAME=VALUE, separated by semicolons.",
            None,
        ),
    ];
    properties.extend(health::SCHEMA);
    TypeSchema {
        runs_processes: true,
        traits: Traits {
            command: Some("command".into()),
            secret: vec!["command".into(), "environment".into(), health::CHECK.into()],
            ..Traits::default()
        },
        ..described(NAME, "A program that runs while the resource is online.", properties)
    }
}

/// Checked properties of a Generic Application.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ApplicationProperties {
    pub program: String,
    pub arguments: Vec<String>,
    pub directory: PathBuf,
    pub stop_timeout: Duration,
    pub environment: Vec<(String, String)>,
    pub process: ProcessProperties,
    pub check: Option<Check>,
}

/// Makes properties into checked values.
///
/// # Errors
/// What is wrong with them.
pub fn read(given: &BTreeMap<String, String>) -> Result<ApplicationProperties, PropertyError> {
    accept(NAME, given)?;
    let get = |name: &str| given.get(name).map(String::as_str);
    application(
        get("command").unwrap_or_default(),
        get("directory"),
        get("stop_timeout_ms"),
        get("environment"),
        ProcessProperties::of(given),
        Check::of(given)?,
    )
}

fn application(
    command: &str,
    directory: Option<&str>,
    stop_timeout_ms: Option<&str>,
    environment: Option<&str>,
    process: ProcessProperties,
    check: Option<Check>,
) -> Result<ApplicationProperties, PropertyError> {
    let (program, arguments) = health::command(command).map_err(|why| bad("command", why))?;
    let directory = PathBuf::from(directory.unwrap_or("/"));
    if !directory.is_absolute() {
        return Err(bad("directory", format!("'{}' is not absolute", directory.display())));
    }
    let stop_timeout = match stop_timeout_ms {
        None => STOP_TIMEOUT_DEFAULT,
        Some(text) => text
            .parse()
            .ok()
            .filter(|ms| *ms <= STOP_TIMEOUT_MS_MAX)
            .map(Duration::from_millis)
            .ok_or_else(|| {
                bad("stop_timeout_ms", format!("'{text}' is outside 0 to {STOP_TIMEOUT_MS_MAX}"))
            })?,
    };
    let environment = variables(environment.unwrap_or_default())?;
    Ok(ApplicationProperties {
        program,
        arguments,
        directory,
        stop_timeout,
        environment,
        process,
        check,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::built_in::tests::{props, refused};

    #[test]
    fn a_command_is_read_with_its_environment_and_limits() {
        let given = props(&[
            ("command", "/bin/sh -c 'echo \"a b\"' x\\ y"),
            ("environment", "A=1;B=x=y; C="),
            ("stop_timeout_ms", "250"),
        ]);
        let app = read(&given).unwrap();
        assert_eq!(app.arguments, ["-c", "echo \"a b\"", "x y"]);
        assert_eq!(app.stop_timeout, Duration::from_millis(250));
        let want = [("A", "1"), ("B", "x=y"), ("C", "")].map(|(k, v)| (k.into(), v.into()));
        assert_eq!(app.environment, want);
        let limits =
            [("memory_max", "64M"), ("cpu_max", "50"), ("pids_max", "20"), ("user", "nobody")];
        let limited = read(&props(&[&[("command", "/bin/true")], &limits[..]].concat())).unwrap();
        let process = limited.process;
        assert_eq!(process.memory_max, Some(64 << 20));
        assert_eq!((process.cpu_max, process.pids_max), (Some(50), Some(20)));
        assert_eq!(process.user.as_deref(), Some("nobody"));
    }

    #[test]
    fn senseless_values_are_refused() {
        let app = |k, v| refused(NAME, &[("command", "/bin/true"), (k, v)]);
        assert!(app("command", "'x").contains("not closed"));
        assert!(app("command", " ").contains("contains no program"));
        assert!(app("command", "bin/x").contains("relative"));
        assert!(app("stop_timeout_ms", "-1").contains("outside"));
        assert!(app("environment", "1A=x").contains("no valid variable name"));
        assert!(app("environment", "WOLFPACK_NODE=x").contains("are reserved"));
        assert!(app("environment", "A").contains("NAME=VALUE"));
        assert!(app("directory", "tmp").contains("absolute"));
        assert!(app("memory_max", "1").contains("1M to 1024T"));
        assert!(app("separate_monitor", "yes").contains("true or false"));
    }
}
