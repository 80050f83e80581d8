//! `--settings FILE`: settings beyond those that `cluster create` chooses. The file's network
//! settings are kept; keys that the command sets itself are reported and ignored.

use std::path::Path;

use toml::{Table, Value};
use wolfpack_types::config::{Config, ConfigError};

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::setup::machine::Interface;
use crate::text_file;

/// Keys that this command writes, and where their values come from.
const OWN: [(&str, &str); 5] = [
    ("node", "'--node NAME' names the node"),
    ("cluster_key", "a new key is made"),
    ("peer", "other nodes join by 'wolfpack node join'"),
    ("quorum", "it follows from '--witness PLACE'"),
    ("witness", "'--witness PLACE' names it"),
];

/// Reads the file.
pub(super) fn read(path: &Path, output: &mut Output) -> Result<Table, Failure> {
    let text = text_file::read(path)?;
    let bad = |why: &str| {
        let what = format!("{}: {}", path.display(), why.trim());
        Failure::new(Exit::Invalid, what, "nothing was done")
    };
    // What is wrong is told with the lines of this file. It is no whole configuration: something is missing.
    match Config::parse(&text) {
        Err(ConfigError::Syntax(why)) if !why.contains("missing field") => return Err(bad(&why)),
        _ => {}
    }
    let mut settings: Table = text.parse().map_err(|e: toml::de::Error| bad(&e.to_string()))?;
    for (key, why) in OWN {
        if settings.remove(key).is_some() {
            output.progress(&format!("{}: '{key}' is not used: {why}", path.display()));
        }
    }
    Ok(settings)
}

/// The networks as the settings call them: by the name that is given to an interface there.
pub(super) fn name(networks: &mut [(String, Interface)], settings: &Table) -> Result<(), Failure> {
    for entry in entries(settings) {
        let text = |key| entry.get(key).and_then(Value::as_str);
        let Some(interface) = text("interface") else { continue };
        let Some((name, _)) = networks.iter_mut().find(|(_, i)| i.name == interface) else {
            let what =
                format!("the settings have a network on '{interface}', which is none of its");
            return Err(Failure::new(
                Exit::Invalid,
                what + " interfaces with an address",
                "'ip address' shows them; nothing was done",
            ));
        };
        // Who has said a name on the command line means it.
        if name == interface {
            name.clone_from(&text("name").unwrap_or(interface).to_owned());
        }
    }
    Ok(())
}

/// What the settings say of a network besides its name and interface.
pub(super) fn of(settings: &Table, name: &str, interface: &str) -> Table {
    let said = |entry: &&Table, key, value| entry.get(key).and_then(Value::as_str) == Some(value);
    let mut all = entries(settings);
    let on_it = all.clone().find(|entry| said(entry, "interface", interface));
    on_it.or_else(|| all.find(|entry| said(entry, "name", name))).cloned().unwrap_or_default()
}

fn entries(settings: &Table) -> impl Iterator<Item = &Table> + Clone {
    settings
        .get("network")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(Value::as_table)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interface(name: &str) -> (String, Interface) {
        let interface =
            Interface { name: name.into(), address: "10.0.0.1".parse().unwrap(), prefix: 24 };
        (name.to_owned(), interface)
    }

    #[test]
    fn what_a_file_says_of_a_network_is_kept() {
        let path = std::env::temp_dir().join(format!("wolfpack-settings-{}", std::process::id()));
        let text = "\u{feff}profile = \"fast\"\r\nquorum = \"local\"\r\n[[network]]\r\nname = \"private\"\r\n\
                    interface = \"eth0\"\r\nrole = \"internal\"";
        std::fs::write(&path, text).unwrap();
        let settings = read(&path, &mut Output::new(true)).unwrap();
        assert!(settings.contains_key("profile") && !settings.contains_key("quorum"));
        let mut networks = [interface("eth0"), interface("eth1")];
        name(&mut networks, &settings).unwrap();
        assert_eq!([&*networks[0].0, &*networks[1].0], ["private", "eth1"]);
        assert_eq!(of(&settings, "private", "eth0")["role"].as_str(), Some("internal"));
        assert!(of(&settings, "eth1", "eth1").is_empty());
        let e = name(&mut [interface("eth7")], &settings).unwrap_err();
        assert!(e.what.contains("'eth0'"), "{e:?}");
        std::fs::write(&path, "profile = \"fast\"\n\ncolour = \"red\"\n").unwrap();
        let e = read(&path, &mut Output::new(true)).unwrap_err();
        assert!(e.what.contains("line 3") && e.what.contains("colour"), "{}", e.what);
        std::fs::remove_file(&path).unwrap();
    }
}
