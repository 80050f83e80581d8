//! Whether the kernel drops distant clients of a routed address. Other nodes cannot notice that, because the
//! owner has a route to them on the right interface.

use std::time::Duration;

use wolfpack_ipowner::Address;
use wolfpack_supervision::action::{Action, Keep};

/// Only the default route leads to it. It is looked up, and gets no packet.
const STRANGER: &str = "198.51.100.77";

pub(super) fn trouble(address: &Address) -> Option<String> {
    let ip = address.ip();
    let interface = address.interface();
    let filter = |of: &str| std::fs::read(format!("/proc/sys/net/ipv4/conf/{of}/rp_filter")).ok();
    filter("all").max(filter(interface)).filter(|mode| mode == b"1\n" && ip.is_ipv4())?;
    let ask = Action::tool(
        "ip",
        &["route", "get", STRANGER, "from", &ip.to_string()],
        Duration::from_secs(2),
    );
    let route = ask.run(None, Keep::End, &|| Ok(())).ok()?;
    let route = String::from_utf8_lossy(&route.words);
    let other = route.split_whitespace().skip_while(|word| *word != "dev").nth(1)?;
    (other != interface).then(|| {
        format!("rp_filter drops distant clients, because answers leave by '{other}': give {ip} an 'ip rule' to a default route by '{interface}'")
    })
}
