//! The console's wizard in a real browser, against the package under systemd.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use wolfpack_lab::browser::Browser;
use wolfpack_lab::network::Wire;

use crate::Cluster;
use crate::cluster::wait_for;

const FIELDS: [(&str, &str); 2] = [("group", "cache"), ("address", "10.77.0.60/24")];

/// Creates the role `redis` with these fields for its disk, and moves it by the console once `ready` returns.
///
/// # Errors
/// The job fails, or the data does not move.
pub fn create_and_move(
    cluster: &Cluster,
    disk: &[(&str, &str)],
    ready: impl FnOnce() -> Result<()>,
) -> Result<()> {
    cluster.lab.machine("a").sh("echo 'requirepass secret' >> /etc/redis/redis.conf")?;
    cluster.long("a", "api enable")?;
    let hosts = cluster.nodes().map(|node| (node.name(), node.address(Wire::Public)));
    let Some(browser) = Browser::in_namespace(&cluster.client_ns, hosts) else { return Ok(()) };
    browser.window(1280, "light");
    let said: Value = serde_json::from_str(&cluster.wolfpack("a", "--json console --host a")?)?;
    browser.go(said["link"].as_str().context("no link")?);

    browser.click("a[href='#/create']");
    browser.click("button[data-key=redis]");
    submit(&browser, &[&FIELDS, disk].concat(), "button.main", "Group 'cache' is online")?;

    let redis =
        |node, command| cluster.lab.machine(node).sh(&format!("redis-cli -e -a secret {command}"));
    redis("a", "set answer 42")?;
    ready()?;
    browser.click("nav a[href='#/groups']");
    browser.click("[aria-label='Move, group cache']");
    browser.click("dialog button.main:enabled");
    wait_for("the end of the move", || {
        let shown = browser.run("document.body.innerText").to_string();
        if shown.contains("Done") { Ok(()) } else { Err(shown) }
    })?;
    ensure!(redis("b", "get answer")?.trim() == "42");
    if cluster.options.lab.containers {
        change_and_remove(&browser)?;
        ensure!(redis("a", "get answer")?.trim() == "42");
    }
    Ok(())
}

fn submit(browser: &Browser, fields: &[(&str, &str)], button: &str, end: &str) -> Result<()> {
    for (name, value) in fields {
        browser.write(&format!("dialog [name='{name}']"), value);
    }
    browser.click(&format!("dialog {button}:enabled"));
    // The job can outlast the browser's own patience.
    wait_for("the end of the job", || {
        let shown = browser
            .run("document.querySelector('dialog fieldset:enabled')?.form.innerText")
            .to_string();
        if shown.contains(end) { Ok(()) } else { Err(shown) }
    })?;
    browser.click("dialog [data-key=close]");
    Ok(())
}

fn change_and_remove(browser: &Browser) -> Result<()> {
    browser.run("(document.querySelector('dialog')?.close(), location.hash = '#/group/cache')");
    for (title, fields, button, end) in [
        (
            "Move a further",
            &[("role", "timer"), ("set-timer.unit", "systemd-tmpfiles-clean")][..],
            "button.main",
            "is changed",
        ),
        ("Change the roles", &[("address", "10.77.0.61/24")], "button.main", "is changed"),
        ("Remove", &[("part", "timer")], "button.danger", "is changed"),
        ("Remove", &[("to", "a")], "[data-key=plan]", "Nothing was changed"),
        ("Remove", &[("to", "a")], "button.danger", "plain server again"),
    ] {
        browser.click(&format!("button[data-key^='{title}']"));
        submit(browser, fields, button, end)?;
        browser.until("!document.querySelector('dialog')");
    }
    Ok(())
}
