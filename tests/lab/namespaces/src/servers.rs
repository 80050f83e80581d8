//! The machines behind a load balancer in a lab, and the group `web` that is for it.

use anyhow::Result;

use crate::lab::{Lab, cluster_address};
use crate::netns::Netns;
use crate::network::{Switch, Wire};
use crate::replicated::run;
use crate::scenarios::Stage;

/// The IPv6 address of the group.
pub const ADDRESS_V6: &str = "fd4d::64";

/// # Errors
/// The kernel has no such setting below `/proc/sys/net`.
pub fn sysctl(machine: &Netns, name: &str, value: &'static str) -> Result<()> {
    let path = format!("/proc/sys/net/{name}");
    Ok(machine
        .thread("sysctl", move || std::fs::write(path, value))?
        .join()
        .expect("it only writes")??)
}

/// A machine `sHOST` on the public network, which is ready for `direct`.
///
/// # Errors
/// What the kernel says.
pub fn machine(prefix: &str, switch: &Switch, host: u8) -> Result<Netns> {
    let machine = Netns::create(&format!("{prefix}-s{host}"))?;
    switch.plug(&machine, &format!("s{host}"), Wire::Public, host)?;
    sysctl(&machine, "ipv4/conf/all/arp_ignore", "1")?;
    sysctl(&machine, "ipv4/conf/all/arp_announce", "2")?;
    // Even on `lo` an IPv6 address is tentative for a moment, in which no server can bind it.
    machine.ip(&format!(
        "address add {} dev lo\naddress add {ADDRESS_V6} dev lo nodad",
        cluster_address()
    ))?;
    Ok(machine)
}

/// # Errors
/// The node has no power.
pub fn forward(lab: &Lab, node: &str) -> Result<()> {
    ["ipv4", "ipv6"].iter().try_for_each(|family| {
        sysctl(lab.node(node).netns()?, &format!("{family}/conf/all/forwarding"), "1")
    })
}

/// Makes the cluster, and `web` with the addresses `v4` and `v6`.
///
/// # Errors
/// A command fails.
pub fn create(stage: &mut Stage<'_>) -> Result<()> {
    stage.make_empty_cluster()?;
    run(&stage.lab, "group create web --preferred a")?;
    for (name, address) in
        [("v4", format!("{}/24", cluster_address())), ("v6", format!("{ADDRESS_V6}/64"))]
    {
        run(
            &stage.lab,
            &format!(
                "resource create {name} --group web --type ip-address --set network=public --set address={address}"
            ),
        )?;
    }
    Ok(())
}

/// The command that makes a load balancer for port 80. Blanks separate the properties.
#[must_use]
pub fn balancer(name: &str, address: &str, properties: &str) -> String {
    format!(
        "resource create {name} --group web --type load-balancer --depends-on {address} --set=port=80 --set={}",
        properties.replace(' ', " --set=")
    )
}
