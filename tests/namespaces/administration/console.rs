//! The console of a real cluster, in a real browser on its public network.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::path::Path;

use serde_json::json;
use wolfpack_lab::api::{console_link, start_all};
use wolfpack_lab::browser::Browser;
use wolfpack_lab::lab::{Lab, LabOptions};
use wolfpack_lab::netns;
use wolfpack_lab::scenarios::{GROUP, Stage};

/// Plays something with the console of a node open, while `a` serves the group.
fn before_the_console(node: &str, play: impl FnOnce(&mut Stage<'_>, &Browser)) {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return;
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions::default(), &mut say).unwrap();
    // First: its start takes all processors for a while.
    let Some(browser) = Browser::at_client(&stage.lab) else { return };
    browser.window(1280, "light");
    stage.make_cluster().unwrap();
    let _running = start_all(&stage.lab).unwrap();
    stage.command("a", &["api", "enable"]).unwrap();
    browser.go(&console_link(&stage.lab, node).unwrap());
    browser.shows("Everything is served");
    play(&mut stage, &browser);
    stage.lab.check_watchers().unwrap();
}

/// Answers once, as `wolfpack-validate.socket` does.
fn offer_validation(lab: &Lab, node: &str) {
    let node = lab.node(node);
    let listener = UnixListener::bind(node.socket().with_file_name("validate.sock")).unwrap();
    let mut command = node.netns().unwrap().command(node.cli()).unwrap();
    command.arg("--socket").arg(node.socket()).args(["--json", "validate"]);
    std::thread::spawn(move || {
        let (stream, _) = listener.accept().unwrap();
        command.stdout(OwnedFd::from(stream)).status().unwrap();
    });
}

#[test]
fn a_person_moves_a_group_makes_one_and_sees_a_power_cut() {
    before_the_console("a", |stage, browser| {
        browser.run("window.here = 1");
        browser.click("[aria-label='Move, group web']");
        browser.shows("It goes from a to b");
        browser.click("dialog button.main:enabled");
        browser.shows("Done");
        browser.click("dialog .end button");
        assert_eq!(stage.lab.wait_online("a", GROUP).unwrap(), "b");

        browser.click("a[href='#/create']");
        browser.write("input[name=name]", "shop");
        browser.click("[name=app-type] [value=generic-application]");
        browser.write("input[name=command]", "/bin/sleep 100000");
        browser.click("[name=network] [value=public]");
        browser.write("input[name=address]", "10.77.0.50/24");
        // The other group has it.
        browser.shows("resource 'address'");
        browser.run("document.querySelector('input[name=address]').value = ''");
        browser.write("input[name=address]", "10.77.0.51/24");
        browser.shows("The cluster accepts this");
        browser.click("form[data-key=new-group] button.main:enabled");
        browser.until("location.hash === '#/group/shop'");
        stage.lab.wait_online("a", "shop").unwrap();

        offer_validation(&stage.lab, "a");
        browser.click("a[href='#/check']");
        browser.click("button[data-key=validate]");
        browser.until("document.querySelector('[aria-label=\"Node a: Kernel\"] li')");

        browser.click("nav a[href='#/']");
        let at = stage.lab.power_cut("b").unwrap();
        browser.shows("Node 'b' is down");
        stage.wait_moved("a", at).unwrap();
        browser.shows("Everything is served, but");
        browser.shows("wait for the lease of the lost node");
        assert_eq!(browser.run("window.here"), 1, "the page was loaded again");
    });
}

/// Opens the form of a button on a page, fills it in, and sends it.
fn send(browser: &Browser, (page, button): (&str, &str), fields: &[(&str, &str)], shown: &str) {
    browser.run(&format!("location.hash = '/{page}'"));
    browser.click(&format!("main button[data-key^=\"{button}\"]"));
    browser.until("document.querySelector('dialog')");
    assert_eq!(browser.run("document.querySelectorAll('dialog .error').length"), 0);
    browser.run("document.querySelectorAll('dialog details').forEach(d => d.open = true)");
    for (name, value) in fields {
        browser.write(&format!("dialog [name={name}]"), value);
    }
    browser.click("dialog .end button:last-child:enabled");
    browser.until("document.querySelector('dialog fieldset').hidden");
    browser.shows(shown);
    browser.click("dialog [data-key=close]");
}

#[test]
fn an_administrator_needs_no_shell() {
    before_the_console("a", |stage, browser| {
        let says = |line: &str| wolfpack_lab::replicated::run(&stage.lab, line).unwrap();
        browser.run("location.hash = '/create'");
        for (role, needs, disk) in [
            ("postgresql", "postgresql-VERSION", "Choose"),
            ("compose", "podman", "Choose"),
            ("service", "", "Default: no disk"),
        ] {
            browser.click(&format!("button[data-key={role}]"));
            browser
                .until(&format!("document.querySelector('dialog')?.innerText.includes('{needs}')"));
            assert_eq!(
                browser.run("document.querySelector('dialog [name=disk] option').text"),
                disk
            );
            browser.click("dialog [data-key=close]");
            browser.until("!document.querySelector('dialog')");
        }
        let role = [("group", "shop"), ("address", "10.77.0.51/24"), ("set-greeting", "awake")];
        send(browser, ("create", "sleeper"), &role, "Group 'shop' is online");
        browser.run("location.hash = '/group/shop'");
        browser.click("[data-key=shop-server]");
        browser.click("[data-key=output]");
        browser.until("document.querySelector('dialog pre')?.innerText.includes('awake')");
        browser.click("dialog [data-key=close]");

        let update = [("reboot", "never"), ("command", "true")];
        send(browser, ("updates", "Update one"), &update, "The update is complete");
        send(browser, ("group/shop", "Remove 'shop'"), &[], "done");
        assert!(!says("group status").contains("shop"));

        send(browser, ("access", "A token"), &[("name", "wall")], "It is not shown again");
        assert!(says("access list").contains("wall"));
        send(browser, ("access", "Revoke token 'wall'"), &[], "Done");
        assert!(!says("access list").contains("wall"));

        let address = [("address", "10.77.0.40/24"), ("network", "public")];
        send(browser, ("access", "An address"), &address, "Done");
        browser.shows("10.77.0.40/24");
        stage.lab.wait_online("a", "cluster").unwrap();

        let receiver = [("name", "pager"), ("kind", "program"), ("command", "/bin/cat")];
        send(browser, ("notifications", "A receiver"), &receiver, "Done");
        send(browser, ("notifications", "Send 'pager'"), &[], "From node b: delivered");

        let mirror = [("disk", "mail"), ("size", "1G"), ("volume0", "vg0"), ("volume1", "vg0")];
        send(browser, ("disks", "A disk that is mirrored"), &mirror, "Done");
        browser.shows("Mirror mail");
        send(browser, ("disks", "Remove disk 'mail'"), &[], "Done");
    });
}

#[test]
fn the_console_goes_on_at_another_node_when_its_own_is_lost() {
    before_the_console("a", |stage, browser| {
        for line in [
            "group create cache --every all",
            "resource create one --group cache --type ocf:heartbeat:Stateful --set promoted=true",
            "resource create first --group web --type primary --set of=cache",
            "group create front",
            "resource create door --group front --type ip-address --set address=10.77.0.70/24",
            "resource create spread --group front --type load-balancer --depends-on door \
             --set port=80 --set mode=direct --set servers=10.77.0.200",
            "group online front",
            "group online cache",
            "group online web",
        ] {
            wolfpack_lab::replicated::run(&stage.lab, line).unwrap();
        }
        browser.shows("(primary)");
        browser.shows("(standby");
        browser.shows("has no server");
        let made = wolfpack_lab::replicated::run(
            &stage.lab,
            "--json access create metrics --right viewer",
        )
        .unwrap();
        let made: serde_json::Value = serde_json::from_str(&made).unwrap();
        let curl = [
            "curl",
            "-sSfk",
            "--oauth2-bearer",
            made["token"].as_str().unwrap(),
            "https://10.77.0.1:3344/metrics",
        ];
        let metrics = wolfpack_lab::replicated::client(&stage.lab, &curl).unwrap();
        for line in [
            r#"server="10.77.0.200:80",state="down"} 1"#,
            r#"instance_online{group="cache",node="b"} 1"#,
        ] {
            assert!(metrics.contains(line), "{metrics}");
        }
        browser.run("location.hash = '#/group/front'");
        browser.shows("10.77.0.200:80 down");
        browser.click("[data-key=spread]");
        browser.shows("Server 10.77.0.200:80");
        browser.click("nav a[href='#/nodes']");
        stage.lab.power_cut("a").unwrap();
        browser.shows("No answer from node a");
        browser.shows("Live from b");
        browser.until("location.hash === '#/nodes'");
        browser.click("nav a[href='#/']");
        browser.shows("Node 'a' is down");
    });
}

#[test]
fn a_failover_that_fails_is_never_shown_as_over() {
    before_the_console("b", |stage, browser| {
        let mut run = |words: &[&str]| drop(stage.command("a", words).unwrap());
        let command = "command=/bin/sh -c 'ip address | grep -q 10.77.0.1/ && exec sleep 100000'";
        let kind = "generic-application";
        run(&["resource", "create", "picky", "--group", GROUP, "--type", kind, "--set", command]);
        run(&[
            "resource",
            "set",
            "picky",
            "--set",
            "check=/bin/sh -c 'ip address | grep -q 10.77.0.1/'",
        ]);
        run(&["group", "online", GROUP, "--wait"]);
        browser.shows("Serves at 10.77.0.50");
        stage.lab.power_cut("a").unwrap();
        browser.shows("Group 'web' is not served");
        browser.shows("Does not serve at 10.77.0.50");
        browser.shows("web: still down");
        browser.run("location.hash = '#/check'");
        browser.shows("Not ready");
        browser.run("location.hash = '#/incidents'");
        browser.shows("It is not over: web is still down.");
        browser.shows("b: node a is unreachable");
    });
}

/// All pages, with what their titles begin with.
const PAGES: [(&str, &str); 16] = [
    ("", "Overview"),
    ("group/web", "web"),
    ("node/a", "Node a"),
    ("incidents", "Incidents"),
    ("events", "Events"),
    ("check", "Check"),
    ("create", "New"),
    ("create/web", "New"),
    ("quorum", "Cluster"),
    ("groups", "Groups"),
    ("nodes", "Nodes"),
    ("disks", "Disks"),
    ("networks", "Networks"),
    ("updates", "Updates"),
    ("notifications", "Notifications"),
    ("access", "Access"),
];

const SERIOUS: &str = "axe.run().then(r => JSON.stringify(r.violations\
    .filter(v => /serious|critical/.test(v.impact)).map(v => [v.id, v.nodes[0].html])))";

/// The buttons of a page that open a dialog. Those of the wizard's tiles have no title.
const OPENERS: &str = "document.querySelectorAll('main button[data-key]:is([title], [data-key^=wolfpack], .tiles *):enabled')";

/// Has axe-core check what is shown, on a phone and a desktop, and leaves a picture of each.
fn audit(browser: &Browser, name: &str) {
    let axe = std::fs::read_to_string(std::env::var("WOLFPACK_AXE").unwrap()).unwrap();
    let pictures = std::env::var("WOLFPACK_PICTURES").unwrap();
    for (width, scheme) in [(390, "dark"), (1280, "light")] {
        browser.window(width, scheme);
        let check = json!({ "expression": format!("{axe};{SERIOUS}"), "awaitPromise": true });
        let found = browser.own("Runtime.evaluate", &check);
        let file = format!("{scheme}-{}.png", name.replace('/', "-"));
        std::fs::write(Path::new(&pictures).join(file), browser.picture()).unwrap();
        assert_eq!(found["result"]["value"], "[]", "{name} at {width}, {scheme}");
        let fits = "[...document.querySelectorAll('html, dialog')].every(e => e.scrollWidth <= e.clientWidth)";
        assert_eq!(browser.run(fits), true, "{name} is wider than {width}");
    }
}

/// `cargo xtask verify console` runs it.
#[test]
#[ignore = "needs axe-core from npm"]
fn every_page_and_dialog_is_accessible() {
    before_the_console("b", |stage, browser| {
        stage.rest();
        let at = stage.lab.power_cut("a").unwrap();
        stage.wait_moved("b", at).unwrap();
        browser.shows("wait for the lease of the lost node");
        let mut seen = BTreeSet::new();
        for (page, title) in PAGES {
            browser.run(&format!("location.hash = '/{page}'"));
            browser.until(&format!(
                "document.title.includes('{title} –') && document.querySelector('main h1')"
            ));
            audit(browser, page);
            let keys = browser.run(&format!("[...{OPENERS}].map(b => b.dataset.key)"));
            for key in keys.as_array().unwrap() {
                if seen.insert(key.to_string()) {
                    browser
                        .run(&format!("[...{OPENERS}].find(b => b.dataset.key === {key}).click()"));
                    browser.until("document.querySelector('dialog')");
                    audit(browser, &format!("dialog-{:02}", seen.len()));
                    browser.run("document.querySelector('dialog').close()");
                    browser.until("!document.querySelector('dialog')");
                }
            }
        }
        assert!(seen.len() > PAGES.len(), "few dialogs were found: {seen:?}");
    });
}
