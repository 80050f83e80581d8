//! `wolfpack config check`: checks a node's configuration file. It needs no service.

use std::fs::{self};
use std::io::{self};
use std::path::Path;

use serde_json::json;
use wolfpack_netdrv::{ClusterKey, KeyError};
use wolfpack_types::config::{Config, joined_path};
use wolfpack_types::membership::is_remote_witness;
use wolfpack_types::millis;

use crate::exit::{Exit, Failure, file_failure};
use crate::output::Output;
use crate::text_file;

/// Checks a configuration file.
pub(crate) fn check_config(path: &Path, output: &mut Output) -> Result<(), Failure> {
    // As the service reads it: with the nodes that joined later.
    let beside = joined_path(path);
    let joined = match fs::read_to_string(&beside) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => String::new(),
        read => read.map_err(|e| file_failure("read", &beside, &e))?,
    };
    let config = Config::parse_with(&text_file::read_config(path)?, &joined)
        .map_err(|e| Failure::new(Exit::Invalid, format!("{}: {e}", path.display()), ""))?;
    for (node, is_edited) in config.overridden() {
        let addresses = Vec::from_iter(node.addresses.values().map(ToString::to_string)).join(", ");
        let what =
            format!("{}: the cluster has node '{}' at {addresses}", path.display(), node.name);
        if is_edited {
            let what = what + ", and with another key, so its edited addresses are ignored";
            return Err(Failure::new(
                Exit::Invalid,
                what,
                "delete that section, and use 'wolfpack cluster readdress'",
            ));
        }
        output.progress(&format!("note: {what}; the file has its former addresses"));
    }
    let budget = config.times.budget();
    let remote = config.witness.as_ref().is_some_and(|witness| is_remote_witness(&witness.place));
    let answer = remote.then(|| millis(config.times.witness_answer()));
    let witness = answer.map_or_else(String::new, |ms| {
        format!("\nthe witness must answer within {ms} ms, so that a node that takes over keeps its own groups running")
    });
    let report = format!(
        "{} is valid: node '{}' of {}, quorum type {}\n{}{witness}",
        path.display(),
        config.name,
        config.nodes.values().map(|n| n.name.as_str()).collect::<Vec<_>>().join(", "),
        config.quorum,
        config.times.describe_budget(),
    );
    let value = json!({
        "reply": "config",
        "node": config.name,
        "detect_ms": millis(budget.detect),
        "regroup_ms": millis(budget.regroup),
        "lease_ms": millis(budget.lease),
        "margin_ms": millis(budget.margin),
        "failover_ms": millis(budget.failover),
        "witness_answer_ms": answer,
    });
    output.local(&value, &report)?;
    // The file may be meant for another machine, or be read by somebody who may not read the key.
    match ClusterKey::load(&config.key_file) {
        Ok(_) | Err(KeyError::Read { .. }) => {}
        Err(e) => output.progress(&format!("the service would not start with it here: {e}")),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_configuration_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.toml");
        let err = check_config(&path, &mut Output::new(true)).unwrap_err();
        assert_eq!(err.exit, Exit::Unknown);
        fs::write(&path, "node = = 1\n").unwrap();
        let err = check_config(&path, &mut Output::new(true)).unwrap_err();
        assert_eq!(err.exit, Exit::Invalid);
        assert!(err.what.contains("node.toml") && err.what.contains("line 1"), "{}", err.what);
    }

    #[test]
    fn a_configuration_is_checked_with_the_nodes_that_joined() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.toml");
        let text = "node = \"a\"\ncluster_key = \"/k\"\nquorum = \"local\"\n\
                    [[network]]\nname = \"lan\"\ninterface = \"eth0\"\n\
                    [[peer]]\nid = 1\nname = \"a\"\naddresses = { lan = \"10.0.0.1\" }\n";
        fs::write(&path, text).unwrap();
        check_config(&path, &mut Output::new(true)).unwrap();
        // What the service would not start with.
        let key = wolfpack_types::security::PublicKey([2; 32]);
        let joined = format!(
            "[[peer]]\nid = 2\nname = \"b\"\naddresses = {{ lan = \"10.0.0.1\" }}\npublic_key = \"{key}\"\n"
        );
        fs::write(joined_path(&path), joined).unwrap();
        let err = check_config(&path, &mut Output::new(true)).unwrap_err();
        assert!(err.what.contains("'b'") && err.what.contains("used twice"), "{}", err.what);
    }
}
