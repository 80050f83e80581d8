//! Checks requirements that matter only when a node restarts or takes over, and whose absence would
//! go unnoticed until then.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::{Finding, Topic};

pub(super) const READINESS: Topic = Topic("Readiness to take over");

/// Less than this is soon nothing; much less is too little for any database.
const FREE_MIB: u64 = 256;
const FREE_MIB_MIN: u64 = 32;
/// The database and its log are a handful of files; each write makes one more for a moment.
const FREE_FILES_MIN: u64 = 64;

/// Where the kernel's initiator keeps its records.
const RECORDS: [&str; 2] = ["/etc/iscsi/nodes", "/var/lib/iscsi/nodes"];

/// Everything; `state`: the node's directory, of a machine that is one.
pub(super) fn all(state: Option<&Path>) -> Vec<Finding> {
    let mut found = vec![room(state.unwrap_or_else(|| Path::new("/var/lib/wolfpack")))];
    found.extend(sessions(Path::new("/sys/class/iscsi_session"), &RECORDS.map(Path::new)));
    found.extend(real_time());
    found.extend(selinux(&read("/sys/fs/selinux/enforce")));
    let dmi = |name: &str| read(&format!("/sys/class/dmi/id/{name}"));
    found.extend(cloud(&dmi("sys_vendor"), &dmi("product_name"), &dmi("chassis_asset_tag")));
    found
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

/// How much the state directory can take, or where it will be.
fn room(state: &Path) -> Finding {
    let here = state.ancestors().find(|p| p.is_dir()).unwrap_or_else(|| Path::new("/"));
    let shown = here.display();
    let Ok(stat) = nix::sys::statvfs::statvfs(here) else {
        return READINESS.unknown(format!("free space at {shown}"));
    };
    let mib = stat.blocks_available().saturating_mul(stat.fragment_size()) >> 20;
    // Some file systems (btrfs) count no files.
    let files = (stat.files() > 0).then(|| stat.files_available());
    judge_room(&shown.to_string(), mib, files)
}

fn judge_room(place: &str, mib: u64, files: Option<u64>) -> Finding {
    let advice =
        "free some space: a node that cannot write leaves the cluster and cannot take over";
    match files {
        Some(files) if files < FREE_FILES_MIN => {
            READINESS.bad(format!("only {files} more files can be created at {place}"), advice)
        }
        _ if mib < FREE_MIB_MIN => READINESS
            .bad(format!("{mib} MiB are free at {place}: too little for the database"), advice),
        _ if mib < FREE_MIB => READINESS.warning(
            format!("only {mib} MiB are free at {place}: the database needs more"),
            advice,
        ),
        _ => READINESS.good(format!("{mib} MiB are free at {place}")),
    }
}

/// By the states of the two unit files. None: the node is not started by these units.
pub(super) fn boot(guard: &str, service: &str) -> Option<Finding> {
    if guard.is_empty() || service.is_empty() {
        return None;
    }
    if guard == "enabled" && service == "enabled" {
        return Some(READINESS.good("guard and service start at boot"));
    }
    let what = format!(
        "the node does not return after a reboot: wolfpack-guard is {guard}, wolfpackd is {service}"
    );
    let masked = [guard, service].iter().any(|s| s.starts_with("masked"));
    let advice = if masked {
        "run 'systemctl unmask wolfpack-guard wolfpackd', then 'systemctl enable wolfpack-guard wolfpackd'"
    } else {
        "run 'systemctl enable wolfpack-guard wolfpackd'"
    };
    Some(READINESS.warning(what, advice))
}

/// Targets that the kernel's initiator has logged in to, and would not after a start of the machine: Debian's
/// default for what was logged in by hand.
fn sessions(sessions: &Path, records: &[&Path]) -> Vec<Finding> {
    let all = fs::read_dir(sessions).into_iter().flatten().flatten();
    let names = all.filter_map(|s| fs::read_to_string(s.path().join("targetname")).ok());
    let targets: BTreeSet<String> = names.map(|name| name.trim().to_owned()).collect();
    let manual = |target: &String| {
        records.iter().any(|records| startups(&records.join(target)).any(|how| how == "manual"))
    };
    let forgotten = targets.into_iter().filter(manual).map(|target| {
        READINESS.warning(
            format!(
                "the disks of iSCSI target '{target}' are missing after a reboot (node.startup = \
                 manual)"
            ),
            format!("run 'iscsiadm -m node -T {target} -o update -n node.startup -v automatic'"),
        )
    });
    forgotten.collect()
}

/// What the records of a target say, one for each portal: a file, or a directory of files for each interface.
fn startups(target: &Path) -> impl Iterator<Item = String> {
    let inside = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.path());
    let portals = inside(target).collect::<Vec<_>>().into_iter();
    let files = portals.flat_map(move |p| if p.is_dir() { inside(&p).collect() } else { vec![p] });
    files.filter_map(|file| {
        let text = fs::read_to_string(file).ok()?;
        let line = text.lines().find_map(|l| l.trim().strip_prefix("node.startup"))?;
        Some(line.trim_start().strip_prefix('=')?.trim().to_owned())
    })
}

/// Kernels that share real-time out by control groups give none to services where these are of version 2.
fn real_time() -> Option<Finding> {
    let release = read("/proc/sys/kernel/osrelease");
    let options = read(&format!("/boot/config-{release}"));
    let unified = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    (unified && withheld(&options, &read("/proc/cmdline"))).then(|| {
        READINESS.warning(
            "this kernel does not allow real-time scheduling for services (CONFIG_RT_GROUP_SCHED): \
             under load heartbeats are late",
            "choose the profile 'standard' or 'wan', or a kernel without that option",
        )
    })
}

fn withheld(options: &str, command_line: &str) -> bool {
    let is = |option: &str| options.lines().any(|l| l == option);
    let switch =
        command_line.split_whitespace().rev().find_map(|w| w.strip_prefix("rt_group_sched="));
    is("CONFIG_RT_GROUP_SCHED=y")
        && match switch {
            Some(value) => !matches!(value, "0" | "n" | "no" | "off"),
            None => !is("CONFIG_RT_GROUP_SCHED_DEFAULT_DISABLED=y"),
        }
}

fn selinux(enforce: &str) -> Option<Finding> {
    (enforce == "1").then(|| {
        READINESS.warning(
            "SELinux is enforcing, and Wolfpack has no policy: the helper of mirrors may be denied at a failover, and new file systems have no labels",
            "try a power cut and read 'ausearch -m avc', or make SELinux permissive",
        )
    })
}

/// Networks that deliver by a table of their own hear no gratuitous ARP.
fn cloud(vendor: &str, product: &str, tag: &str) -> Option<Finding> {
    // The mark of Azure; other machines of this vendor are in somebody's own Hyper-V.
    const AZURE: &str = "7783-7084-3265-9085-8269-3286-77";
    let (name, kind) = match (vendor, product, tag) {
        ("Amazon EC2", ..) => ("AWS", "provider-address"),
        ("Hetzner", ..) => ("Hetzner Cloud", "provider-address"),
        (_, "Google Compute Engine", _) => ("Google Cloud", "probe-port"),
        ("Microsoft Corporation", _, AZURE) => ("Azure", "probe-port"),
        _ => return None,
    };
    Some(READINESS.warning(
        format!("this machine runs in {name}, whose network ignores moved addresses"),
        format!(
"give each group a resource of type {kind}: see 'How clients find the owner' in the manual"
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::super::Grade;
    use super::*;

    #[test]
    fn only_an_enforcing_selinux_is_a_finding() {
        assert_eq!(["1", "0", ""].map(|state| selinux(state).is_some()), [true, false, false]);
    }

    #[test]
    fn a_full_directory_is_found_by_room_and_by_files() {
        for (mib, files, want) in [
            (10_000, None, Grade::Good),
            (10_000, Some(1_000), Grade::Good),
            (100, Some(1_000), Grade::Warning),
            (0, None, Grade::Bad),
            (10_000, Some(0), Grade::Bad),
        ] {
            assert_eq!(judge_room("/x", mib, files).grade, want, "{mib} MiB, {files:?} files");
        }
        assert_ne!(room(Path::new("/no/such/directory")).grade, Grade::Unknown);
    }

    #[test]
    fn a_node_that_does_not_come_back_is_named() {
        assert_eq!(boot("enabled", "enabled").unwrap().grade, Grade::Good);
        for (guard, service) in [("enabled", "disabled"), ("enabled-runtime", "enabled")] {
            let found = boot(guard, service).unwrap();
            assert!(found.grade == Grade::Warning && found.advice.contains("enable"), "{found:?}");
        }
        assert!(boot("masked", "enabled").unwrap().advice.contains("unmask"));
        // No such units: nothing is known of how it is started.
        assert_eq!(boot("", ""), None);
    }

    #[test]
    fn disks_that_only_a_hand_has_connected_are_named() {
        let dir = std::env::temp_dir().join(format!("wolfpack-iscsi-{}", std::process::id()));
        let write = |path: &str, text: &str| {
            let path = dir.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        for (number, target, startup) in [
            (1, "iqn.x:hand", "manual"),
            (2, "iqn.x:boot", "automatic"),
            (3, "iqn.x:hand", "manual"),
        ] {
            write(&format!("sessions/session{number}/targetname"), &format!("{target}\n"));
            let record =
                format!("# BEGIN RECORD\nnode.name = {target}\nnode.startup = {startup}\n");
            write(&format!("nodes/{target}/10.0.0.{number},3260,1/default"), &record);
        }
        write("nodes/iqn.x:old/10.0.0.9,3260,1/default", "node.startup = manual\n");
        let records = dir.join("nodes");
        let found = sessions(&dir.join("sessions"), &[Path::new("/none"), &records]);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].advice.contains("-T iqn.x:hand -o update"), "{found:?}");
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn kernels_and_clouds_that_withhold_something_are_known() {
        let on = "CONFIG_CGROUPS=y\nCONFIG_RT_GROUP_SCHED=y\n";
        assert!(withheld(on, "quiet") && !withheld(on, "quiet rt_group_sched=0"));
        assert!(!withheld("# CONFIG_RT_GROUP_SCHED is not set\n", ""));
        assert!(!withheld(&format!("{on}CONFIG_RT_GROUP_SCHED_DEFAULT_DISABLED=y\n"), ""));
        assert!(cloud("Amazon EC2", "m5.large", "").unwrap().what.contains("AWS"));
        assert_eq!(cloud("Microsoft Corporation", "Virtual Machine", ""), None);
        assert_eq!(cloud("QEMU", "Standard PC", ""), None);
    }
}
