//! Checks the interface of a cluster network: resolves its kernel name, and finds anything that
//! would remove a cluster address from it.

use std::fs;
use std::path::Path;

use nix::net::if_::{if_indextoname, if_nametoindex};
use nix::sys::statvfs::{FsFlags, statvfs};
use wolfpack_host::Program;
use wolfpack_host::units::Unit;
use wolfpack_types::config::{Config, Role};

use super::{Finding, Topic};

const NETWORKS: Topic = Topic("Networks");

/// The kernel's name of an interface that may be given by an alternative one, as it is in /sys and /proc.
pub(super) fn kernel_name(given: &str) -> String {
    let found = if_nametoindex(given).and_then(if_indextoname);
    found.ok().and_then(|name| name.into_string().ok()).unwrap_or_else(|| given.to_owned())
}

/// Of all networks: whether the node keeps its addresses while a cable is out.
pub(super) fn carriers(config: &Config) -> Vec<Finding> {
    let mut interfaces: Vec<String> =
        config.networks.iter().map(|n| kernel_name(&n.interface)).collect();
    interfaces.sort_unstable();
    interfaces.dedup();
    let managed = interfaces.iter().filter(|interface| {
        let index = read(&format!("/sys/class/net/{interface}/ifindex"));
        read(&format!("/run/NetworkManager/devices/{}", index.trim()))
            .lines()
            .any(|line| line.starts_with("connection-uuid="))
    });
    let managed: Vec<&String> = managed.collect();
    if managed.is_empty() {
        return Vec::new();
    }
    match Program::new("NetworkManager").arg("--print-config").run() {
        Ok(settings) => managed.iter().map(|name| network_manager(name, &settings)).collect(),
        Err(e) => vec![
            NETWORKS
                .unknown(format!("whether NetworkManager keeps addresses without a carrier: {e}")),
        ],
    }
}

/// `NetworkManager` takes all addresses from an interface that has had no carrier for some seconds, the node's own
/// too, unless it is told to ignore that.
fn network_manager(interface: &str, settings: &str) -> Finding {
    let mut ours = true;
    let mut ignores = false;
    for line in settings.lines().map(str::trim) {
        // Of a section for some devices: those that it names; a pattern may mean this one.
        if line.starts_with('[') {
            ours = true;
        } else if let Some((key, value)) = line.split_once('=') {
            let key = key.trim();
            let value = value.trim();
            let means = |value: &str| {
                let mut words =
                    value.split([',', ';']).map(|w| w.trim_start_matches("interface-name:"));
                words.any(|word| word == interface || word.contains('*') || word.contains(':'))
            };
            match key {
                "match-device" => ours = means(value),
                "ignore-carrier" if ours => {
                    ignores |= ["yes", "true", "on", "1"].contains(&value) || means(value);
                }
                _ => {}
            }
        }
    }
    if ignores {
        return NETWORKS.good(format!(
            "NetworkManager leaves the addresses on {interface} while its cable is out"
        ));
    }
    NETWORKS.warning(
        format!(
            "NetworkManager takes all addresses from {interface}, the node's own too, when its cable is out for \
             some seconds"
        ),
        format!(
            "write '[device-{interface}]', 'match-device=interface-name:{interface}' and 'ignore-carrier=yes' into \
             /etc/NetworkManager/conf.d/wolfpack-{interface}.conf, and run 'systemctl restart NetworkManager'"
        ),
    )
}

/// Of the networks where resources can have addresses.
pub(super) fn all(config: &Config) -> Vec<Finding> {
    let open = config.networks.iter().filter(|n| n.role != Role::Internal);
    let mut interfaces: Vec<String> = open.map(|n| kernel_name(&n.interface)).collect();
    interfaces.sort_unstable();
    interfaces.dedup();
    let sealed = statvfs("/proc/sys").is_ok_and(|s| s.flags().contains(FsFlags::ST_RDONLY));
    let found = interfaces.iter().flat_map(|interface| {
        let index = read(&format!("/sys/class/net/{interface}/ifindex"));
        let state = read(&format!("/run/systemd/netif/links/{}", index.trim()));
        let promotes = [interface.as_str(), "all"].into_iter().any(|of| {
            read(&format!("/proc/sys/net/ipv4/conf/{of}/promote_secondaries")).trim() != "0"
        });
        [networkd(interface, &state), (sealed && !promotes).then(|| takes_along(interface))]
    });
    found.flatten().collect()
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// A node sets this itself where it can.
fn takes_along(interface: &str) -> Finding {
    NETWORKS.warning(
        format!(
            "when an address is removed from {interface}, the kernel also removes others of its \
             subnet, and /proc/sys cannot be written here"
        ),
        "run 'sysctl -w net.ipv4.conf.all.promote_secondaries=1' on the host of this container",
    )
}

/// systemd-networkd drops addresses that it does not know when it sets an interface up anew. Those of the
/// cluster have a lifetime, so `KeepConfiguration=static` does not count for them.
fn networkd(interface: &str, state: &str) -> Option<Finding> {
    let state = Unit::parse(state);
    let value = |key: &str| state.get(key).trim_matches('"');
    let file = value("NETWORK_FILE");
    if file.is_empty() || value("ADMIN_STATE") == "unmanaged" {
        return None;
    }
    let files = [file].into_iter().chain(value("NETWORK_FILE_DROPINS").split(':'));
    let kept = files.filter_map(|file| keep_configuration(&read(file))).next_back();
    if kept.is_some_and(|value| matches!(value.as_str(), "yes" | "true" | "on" | "1")) {
        return Some(
            NETWORKS.good(format!("systemd-networkd keeps foreign addresses on {interface}")),
        );
    }
    let name = Path::new(file).file_name().unwrap_or_default().to_string_lossy();
    Some(NETWORKS.warning(
        format!(
            "systemd-networkd removes the cluster's addresses from {interface} when it \
             reconfigures it ('netplan apply', an update of systemd); the cluster adds them again \
             immediately"
        ),
        format!(
            "to keep them, write '[Network]' and 'KeepConfiguration=yes' to \
             /etc/systemd/network/{name}.d/wolfpack.conf, then run 'networkctl reload'"
        ),
    ))
}

fn keep_configuration(text: &str) -> Option<String> {
    let mut section = "";
    let mut found = None;
    for line in text.lines().map(str::trim) {
        if line.starts_with('[') {
            section = line;
        } else if let Some((key, value)) = line.split_once('=')
            && (section, key.trim()) == ("[Network]", "KeepConfiguration")
        {
            found = Some(value.trim().to_ascii_lowercase());
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::Grade;
    use super::*;

    #[test]
    fn who_takes_addresses_away_is_named_with_the_remedy() {
        let dir = std::env::temp_dir().join(format!("wolfpack-networkd-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let (file, dropin) = (dir.join("10-netplan-eth0.network"), dir.join("wolfpack.conf"));
        fs::write(&file, "[Match]\nName=eth0\n[Network]\nKeepConfiguration=static\n").unwrap();
        fs::write(&dropin, "[DHCP]\nKeepConfiguration=no\n[Network]\nKeepConfiguration = yes\n")
            .unwrap();
        let state = |dropins: &str| {
            format!(
                "# private\nADMIN_STATE=configured\nNETWORK_FILE={}\nNETWORK_FILE_DROPINS=\"{dropins}\"\n",
                file.display()
            )
        };
        let found = networkd("eth0", &state("")).unwrap();
        assert_eq!(found.grade, Grade::Warning);
        assert!(found.advice.contains("/10-netplan-eth0.network.d/wolfpack.conf"), "{found:?}");
        let kept = networkd("eth0", &state(&format!("/none:{}", dropin.display()))).unwrap();
        assert_eq!(kept.grade, Grade::Good);
        assert_eq!(networkd("eth0", ""), None);
        assert_eq!(networkd("eth0", "ADMIN_STATE=unmanaged\nNETWORK_FILE=/x\n"), None);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn a_cable_that_is_out_costs_no_address_if_the_carrier_is_ignored() {
        let grade = |settings: &str| network_manager("eth0", settings).grade;
        let section = |device: &str| {
            format!(
                "[main]\nplugins=keyfile\n\n[device-lan]\nmatch-device={device}\nignore-carrier=yes\n"
            )
        };
        assert_eq!(grade("[main]\ndhcp=internal\n# ignore-carrier=\n"), Grade::Warning);
        assert_eq!(grade("[main]\nignore-carrier=*\n"), Grade::Good);
        assert_eq!(grade("[main]\nignore-carrier=interface-name:eth1\n"), Grade::Warning);
        assert_eq!(grade(&section("interface-name:eth0")), Grade::Good);
        assert_eq!(grade(&section("interface-name:eth1")), Grade::Warning);
        assert_eq!(grade(&section("mac:02:00:00:00:00:01")), Grade::Good, "it may be this one");
    }

    #[test]
    fn an_interface_has_the_kernels_name() {
        assert_eq!(kernel_name("lo"), "lo");
        assert_eq!(kernel_name("no-such-one"), "no-such-one");
    }
}
