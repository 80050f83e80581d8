//! Replica: a database server on every node of its group, which copies its data by itself.

mod options;

use std::path::{Component, PathBuf};

use serde::{Deserialize, Serialize};
use wolfpack_types::policy::Policy;

pub use self::options::{LISTEN, Options};
use self::options::{LIVE, SETTINGS};
use super::{BuiltIn, Given, accept, described};
use crate::equipment::Equipment;
use crate::hold::Held;
use crate::properties::bad;
use crate::schema::{PropertyError, Traits, TypeSchema, ValueKind, optional, required, typed};
use crate::sole::Sole;

/// Its name.
pub const NAME: &str = "replica";

pub(super) const TYPE: BuiltIn = BuiltIn {
    held: |_| Held::Yes,
    schema,
    check: |given| read(given).map(drop),
    equipment: |given| Some(Equipment::Program(read(given).ok()?.program.display().to_string())),
    sole: Some(|given| {
        let of = |p: ReplicaProperties| Sole::on_node("directory", p.data.display().to_string());
        read(given).map(of).into_iter().collect()
    }),
};

fn schema() -> TypeSchema {
    let engines = ValueKind::Choice(["postgresql", "mariadb", "redis"].map(Into::into).into());
    let path = |name, doc| typed(name, ValueKind::Path, false, None, doc);
    let port = ValueKind::Integer { min: 1, max: 65_535 };
    let mut properties = vec![
        typed("engine", engines, true, None, "The kind of server."),
        required("first", "The node whose data the others get at the first start."),
        path("data", "Its data directory on every node (default: Debian's)."),
        path("config", "Its configuration file on every node (default: Debian's)."),
        path("program", "The server; its tools are beside it or in PATH (default: Debian's)."),
        typed("port", port, false, None, "Its TCP port (default: the usual one)."),
        optional("account", "The user that runs the server (default: Debian's).", None),
    ];
    properties.extend(options::schema());
    TypeSchema {
        traits: Traits {
            first_copy: Some("first".into()),
            secret: vec![SETTINGS.into()],
            live: LIVE.map(Into::into).into(),
            ..Traits::default()
        },
        // A start includes a clone, which grows with the data.
        policy: Policy {
            pending_timeout_ms: 86_400_000,
            looks_alive_ms: 1000,
            ..Policy::default()
        },
        ..described(
            NAME,
            "A database server on every node of its group, with one primary.",
            properties,
        )
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Engine {
    Postgresql,
    Mariadb,
    Redis,
}

/// Checked properties of a Replica.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplicaProperties {
    pub engine: Engine,
    pub first: String,
    pub data: PathBuf,
    pub config: PathBuf,
    pub program: PathBuf,
    pub port: u16,
    pub account: String,
}

/// Makes properties into checked values.
///
/// # Errors
/// What is wrong with them.
pub fn read(given: &Given) -> Result<ReplicaProperties, PropertyError> {
    accept(NAME, given)?;
    Options::read(given)?;
    let get = |name: &str, default| given.get(name).map_or(default, String::as_str);
    // Stored resources rely on these defaults, which must name the same data on every node and after
    // every upgrade. So they stay Debian 12's, and roles give the paths that they have found.
    let (engine, port, account, [data, config, program]) = match get("engine", "") {
        "mariadb" => (
            Engine::Mariadb,
            3306,
            "mysql",
            ["/var/lib/mysql", "/etc/mysql/my.cnf", "/usr/sbin/mariadbd"],
        ),
        "redis" => (
            Engine::Redis,
            6379,
            "redis",
            ["/var/lib/redis", "/etc/redis/redis.conf", "/usr/bin/redis-server"],
        ),
        _ => (
            Engine::Postgresql,
            5432,
            "postgres",
            [
                "/var/lib/postgresql/15/main",
                "/etc/postgresql/15/main/postgresql.conf",
                "/usr/lib/postgresql/15/bin/postgres",
            ],
        ),
    };
    let path = |name: &str, default| {
        let text = get(name, default);
        let path: PathBuf = PathBuf::from(text).components().collect();
        let is_odd = |c: char| c.is_control() || "'\"\\".contains(c);
        if text.contains(is_odd)
            || path.components().any(|c| c == Component::ParentDir)
            || path.parent().is_none()
        {
            Err(bad(name, "expected a path below / without '..', quotes and backslashes"))
        } else {
            Ok(path)
        }
    };
    Ok(ReplicaProperties {
        engine,
        first: get("first", "").into(),
        data: path("data", data)?,
        config: path("config", config)?,
        program: path("program", program)?,
        port: get("port", "").parse().unwrap_or(port),
        account: get("account", account).into(),
    })
}
