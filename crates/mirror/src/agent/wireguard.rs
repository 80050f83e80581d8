//! Has systemd stop WireGuard tunnels only after this agent, and so after the groups have moved. A tunnel that went
//! first would leave the only good copy on the node that shuts down.
//!
//! The order comes from a transient unit between the two. A drop-in would order their starts too, and `wg-quick` waits
//! for ever for a name server that is away.

use std::fs;
use std::path::Path;
use std::sync::Mutex;

use wolfpack_host::lock;

use super::tool::run;

/// Orders the tunnels that exist now, and have not been ordered since the boot.
pub(super) fn order() {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = lock(&TURN);
    for interface in fs::read_dir("/sys/class/net").into_iter().flatten().flatten() {
        let about = fs::read_to_string(interface.path().join("uevent")).unwrap_or_default();
        let name = interface.file_name().to_string_lossy().into_owned();
        // Names of interfaces may have characters that those of units may not.
        let unit = format!("wolfpack-tunnel-{}.service", name.replace(['=', '+'], "_"));
        let known = Path::new("/run/systemd/transient").join(&unit).exists();
        if known || !about.lines().any(|line| line == "DEVTYPE=wireguard") {
            continue;
        }
        let unit = format!("--unit={unit}");
        let after = format!("--property=After=wg-quick@{name}.service");
        let before = "--property=Before=wolfpack-mirror.service";
        let args = ["--no-block", "--remain-after-exit", &unit, &after, before, "true"];
        if let Err(why) = run("systemd-run", &args) {
            tracing::warn!("at a shutdown, the tunnel {name} may stop before the mirrors: {why}");
        }
    }
}
