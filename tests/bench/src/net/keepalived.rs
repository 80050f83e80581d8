//! keepalived on a node of the lab, with the demo's application, which runs on every node all the time.

use std::fs;
use std::path::Path;

use anyhow::Result;
use wolfpack_lab::lab::{PORT, cluster_address};

use super::lab::{NetLab, Program};

/// Starts both on a node, given by number and name.
pub(crate) fn start(
    lab: &NetLab,
    programs: &Path,
    (n, name): (u8, &str),
    config: &str,
) -> Result<[Program; 2]> {
    let (ns, errors) = (&lab.nodes[usize::from(n) - 1], lab.dir.join("keepalived"));
    let mut app = ns.command(programs.join("wolfpack-demo-app"))?;
    app.args(["--port", &PORT.to_string()]).env("WOLFPACK_NODE", name);
    let conf = lab.dir.join(format!("{name}.conf"));
    fs::write(&conf, config)?;
    let mut command = ns.command("unshare")?;
    let script = format!(
        "mount --make-rprivate / && mount -t tmpfs tmpfs /run && exec keepalived -n -P -D -f {}",
        conf.display()
    );
    command.args(["--mount", "sh", "-c", &script]);
    command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    let app = Program::start("the application", app, &errors)?;
    Ok([app, Program::start("keepalived", command, &errors)?])
}

pub(crate) fn config(priority: u8, interval: &str, realtime: bool) -> String {
    let rt = if realtime { "  vrrp_rt_priority 50\n  vrrp_no_swap\n" } else { "" };
    format!(
        "global_defs {{\n  vrrp_version 3\n{rt}}}\nvrrp_instance one {{\n  state BACKUP\n  nopreempt\n  \
         interface eth1\n  virtual_router_id 51\n  priority {priority}\n  advert_int {interval}\n  \
         virtual_ipaddress {{\n    {}/24\n  }}\n}}\n",
        cluster_address()
    )
}
