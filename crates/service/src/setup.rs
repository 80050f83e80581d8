//! Loads and validates the configuration, the key and the store.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use wolfpack_admin::api::REPLY_BYTES_MAX;
use wolfpack_netdrv::{ClusterKey, DriverConfig, DriverNetwork, NodeKey, Security};
use wolfpack_types::config::{Config, Role, joined_path};
use wolfpack_types::version::{Mismatch, TWO_WAYS};
use wolfpack_types::{NodeInc, Rules, VersionRange};

use crate::args::exit;
use crate::error::StartError;

/// Reads and checks the configuration.
pub(crate) fn config(path: &Path) -> Result<Config, StartError> {
    let text = wolfpack_host::read_config(path).map_err(|source| match source.kind() {
        ErrorKind::NotFound => StartError::NoConfig { path: path.to_owned() },
        _ => StartError::Read { path: path.to_owned(), source },
    })?;
    let joined = match std::fs::read_to_string(joined_path(path)) {
        Err(e) if e.kind() == ErrorKind::NotFound => String::new(),
        read => read.map_err(|source| StartError::Read { path: joined_path(path), source })?,
    };
    Config::parse_with(&text, &joined)
        .map_err(|source| StartError::Config { path: path.to_owned(), source })
}

/// `--check`: everything that can be said without starting.
pub(crate) fn check(path: &Path) -> Result<u8, StartError> {
    let config = config(path)?;
    let key = ClusterKey::load(&config.key_file)?;
    tracing::info!(
        "{} is valid: node '{}' of cluster {}, {} nodes, quorum type {}",
        path.display(),
        config.name,
        key.cluster_id(),
        config.nodes.len(),
        config.quorum
    );
    tracing::info!("{}", config.times.describe_budget());
    for node in config.peers() {
        for agent in &node.fence {
            crate::fence::examine(agent, &node.name).map_err(|source| StartError::Fence {
                node: node.name.clone(),
                agent: agent.agent.clone(),
                source,
            })?;
            tracing::info!("node '{}' can be fenced by {}", node.name, agent.agent);
        }
    }
    Ok(fits_the_cluster(&config.run_dir.join("api.sock")))
}

/// Whether this release could take the place of the service that runs here, as an exit code.
fn fits_the_cluster(socket: &Path) -> u8 {
    let own = VersionRange::OWN;
    let status = running_status(socket);
    if let Ok(status) = &status
        && let Some((node, mismatch)) = kept_out_by(status)
    {
        tracing::error!("node '{node}' {}: {}", mismatch.what(), mismatch.advice());
        return exit::OUTDATED;
    }
    match status.and_then(|status| level_of(&status)) {
        Err(e) => {
            tracing::info!("no cluster service answers here ({e}): versions are not compared");
            0
        }
        Ok(level) if (own.min.into()..=own.max.into()).contains(&level) => {
            tracing::info!(
                "this release fits the running cluster, which uses protocol version {level}"
            );
            0
        }
        Ok(level) => {
            let is_newer = level > own.max.into();
            let advice = if is_newer { "install the release of the other nodes" } else { TWO_WAYS };
            tracing::error!(
                "the running cluster uses protocol version {level}, but this release only knows {own}: {advice}"
            );
            exit::OUTDATED
        }
    }
}

/// Untyped, because the service may be of another release.
fn running_status(socket: &Path) -> io::Result<Value> {
    let mut service = UnixStream::connect(socket)?;
    service.set_read_timeout(Some(Duration::from_secs(15)))?;
    service.write_all(b"{\"verb\":\"cluster-status\"}\n")?;
    let mut line = Vec::new();
    BufReader::new(service.take(REPLY_BYTES_MAX as u64)).read_until(b'\n', &mut line)?;
    Ok(serde_json::from_slice(&line)?)
}

/// The node whose cluster the running service cannot join. That service's own level then says nothing.
fn kept_out_by(status: &Value) -> Option<(&str, Mismatch)> {
    status["nodes"].as_array()?.iter().find_map(|node| {
        let mismatch = serde_json::from_value(node["mismatch"].clone()).ok()?;
        (mismatch != Mismatch::OlderRelease).then_some((node["name"].as_str()?, mismatch))
    })
}

fn level_of(reply: &Value) -> io::Result<u64> {
    let refused = || io::Error::other(reply["what"].as_str().unwrap_or("it names no version"));
    let level = reply["protocol"].as_u64().ok_or_else(refused)?;
    if reply.get("name").is_some_and(Value::is_null) {
        return Err(io::Error::other("it has no cluster"));
    }
    Ok(level)
}

/// What the driver must know, from the configuration.
pub(crate) fn driver(
    config: &Config,
    key: ClusterKey,
    node_key: Option<NodeKey>,
    me: NodeInc,
) -> DriverConfig {
    let own = config.nodes.get(&config.me);
    let networks = config
        .networks
        .iter()
        .filter(|n| n.role != Role::Client)
        .filter_map(|n| {
            Some(DriverNetwork {
                id: n.id,
                name: n.name.clone(),
                interface: n.interface.clone(),
                address: *own?.addresses.get(&n.id)?,
                peers: config
                    .peers()
                    .filter_map(|p| Some((p.id, *p.addresses.get(&n.id)?)))
                    .collect(),
                priority: n.priority,
            })
        })
        .collect();
    DriverConfig {
        me,
        key,
        times: config.times,
        port: config.port,
        networks,
        // Refused where it is not allowed, and then only said.
        realtime: true,
        event_loop: config.event_loop,
        rules: Rules::ALL,
        security: Security {
            cipher: config.security.cipher,
            node_key,
            peer_keys: config.peers().filter_map(|p| Some((p.id, p.public_key?))).collect(),
            key_log: config.security.key_log.clone(),
        },
    }
}

/// This machine's static key, made at the first start. It is used when the configuration names it,
/// and must be the one that it names: or the other nodes would refuse this one without a word here.
pub(crate) fn node_key(config: &Config) -> Result<Option<NodeKey>, StartError> {
    let path = config.state_dir.join("node.key");
    wolfpack_netdrv::claim(&path);
    let key = NodeKey::load_or_create(&path)?;
    match config.nodes.get(&config.me).and_then(|own| own.public_key) {
        None => Ok(None),
        Some(named) if named == key.public() => Ok(Some(key)),
        Some(named) => Err(StartError::OtherNodeKey { path, named, ours: key.public() }),
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_types::{Incarnation, NetworkId};

    use super::*;

    const TEXT: &str = r#"
        node = "a"
        cluster_key = "/k"
        quorum = "node-and-disk"
        [[network]]
        name = "private"
        interface = "eth1"
        [[network]]
        name = "lan"
        interface = "eth0"
        role = "client"
        [[peer]]
        id = 1
        name = "a"
        addresses = { private = "10.0.0.1" }
        [[peer]]
        id = 2
        name = "b"
        addresses = { private = "10.0.0.2", lan = "10.1.0.2" }
        [witness]
        disk = "iscsi://10.0.0.9:3260/iqn.2026-11.test:q/1"
    "#;

    #[test]
    fn the_driver_gets_the_networks_that_carry_cluster_traffic() {
        let config = Config::parse(TEXT).unwrap();
        let key = ClusterKey::from_bytes([1; 32]);
        let me = NodeInc::new(config.me, Incarnation(4));
        let driver = driver(&config, key, None, me);
        assert_eq!(driver.networks.len(), 1);
        assert_eq!(driver.networks[0].id, NetworkId(0));
        assert_eq!(driver.networks[0].address.to_string(), "10.0.0.1");
        assert_eq!(driver.networks[0].peers.len(), 1);
    }

    #[test]
    fn a_bad_file_is_named_with_line_and_reason() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.toml");
        let missing = config(&path).unwrap_err();
        assert_eq!(missing.exit_code(), 78);
        let text = missing.in_full();
        assert!(text.contains("node.toml") && text.contains("cluster create"), "{text}");

        std::fs::write(&path, TEXT.replace("id = 2", "id = = 2")).unwrap();
        let syntax = config(&path).unwrap_err();
        let text = syntax.in_full();
        assert!(text.contains("node.toml") && text.contains("line 17"), "{text}");
        assert_eq!(syntax.exit_code(), 78);

        std::fs::write(&path, [0xff, 0xfe, 0x61]).unwrap();
        assert!(config(&path).unwrap_err().in_full().contains("UTF-8"));
        std::fs::write(&path, vec![b'#'; 2 << 20]).unwrap();
        assert!(config(&path).unwrap_err().in_full().contains("larger"));
    }

    #[test]
    fn a_key_that_others_can_read_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("key");
        std::fs::write(&key, "0".repeat(64) + "\n").unwrap();
        std::fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o644))
            .unwrap();
        let path = dir.path().join("node.toml");
        std::fs::write(&path, TEXT.replace("/k", key.to_str().unwrap())).unwrap();
        let err = check(&path).unwrap_err();
        assert_eq!(err.exit_code(), 78);
        assert!(err.in_full().contains("chmod 600"), "{}", err.in_full());
        std::fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600))
            .unwrap();
        assert_eq!(check(&path).unwrap(), 0);
    }
}
