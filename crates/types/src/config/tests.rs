//! Tests of valid and invalid configuration files.

use super::*;

const GOOD: &str = r#"
    node = "a"
    cluster_key = "/etc/wolfpack/cluster.key"
    quorum = "node-and-disk"
    [[network]]
    name = "private"
    interface = "eth1"
    [[peer]]
    id = 1
    name = "a"
    addresses = { private = "10.0.0.1" }
    [[peer]]
    id = 2
    name = "b"
    addresses = { private = "10.0.0.2" }
    [witness]
    disk = "iscsi://10.0.0.9:3260/iqn.2026-11.test:q/1"
    exclusion = "reserve"
"#;

fn refused(from: &str, to: &str) -> String {
    assert!(GOOD.contains(from));
    Config::parse(&GOOD.replace(from, to)).unwrap_err().to_string()
}

#[test]
fn a_good_file_is_read() {
    let c = Config::parse(GOOD).unwrap();
    assert_eq!(c.me.get(), 1);
    assert_eq!(c.votes().total(), 3);
    assert_eq!(c.peers().count(), 1);
}

#[test]
fn configured_times_are_not_overruled_by_a_short_lease() {
    let short = |keys| Config::parse(&format!("{GOOD}[times]\n{keys}")).unwrap().times.short;
    assert!(short("").is_some() && short("hold_ms = 60000").is_some());
    assert_eq!((short("lease_ms = 2000"), short("misses = 11")), (None, None));
}

#[test]
fn syntax_errors_name_the_line() {
    let err = refused("id = 2", "id = = 2");
    assert!(err.contains("line 13"), "{err}");
    let err = refused("quorum =", "quorun =");
    assert!(err.contains("quorun"), "{err}");
}

#[test]
fn contradictions_are_refused_in_words() {
    assert!(refused("10.0.0.2", "10.0.0.1").contains("address 10.0.0.1 is used twice"));
    assert!(refused("id = 2", "id = 1").contains("id 1 is used twice"));
    assert!(refused("id = 2", "id = 65").contains("65"));
    assert!(refused("name = \"b\"", "name = \"a\"").contains("twice"));
    assert!(refused("node = \"a\"", "node = \"c\"").contains("'c' is not among"));
    assert!(refused("\"node-and-disk\"", "\"majority\"").contains("remove [witness]"));
    assert!(refused("private = \"10.0.0.2\"", "lan = \"10.0.0.2\"").contains("'lan'"));
    let short = refused("[witness]", "[times]\nlease_ms = 700\n[witness]");
    assert!(short.contains("lease L"), "{short}");
}

#[test]
fn the_security_section_is_read() {
    let c = Config::parse(GOOD).unwrap();
    assert_eq!(c.security, Security::default());
    assert_eq!(c.security.level, SecurityLevel::Encrypt);
    let key = "0f".repeat(32);
    let text = GOOD.replace("id = 2", &format!("id = 2\npublic_key = \"{key}\"")).replace(
        "[witness]",
        "[security]\nlevel = \"sign\"\ncipher = \"chacha20-poly1305\"\n[witness]",
    );
    let c = Config::parse(&text).unwrap();
    assert_eq!(c.security.level, SecurityLevel::Sign);
    assert_eq!(c.security.cipher, Cipher::ChaCha20Poly1305);
    let keys: Vec<_> = c.nodes.values().map(|n| n.public_key).collect();
    assert_eq!(keys, [None, key.parse().ok()]);
    let both = text.replace("id = 1", &format!("id = 1\npublic_key = \"{key}\""));
    let err = Config::parse(&both).unwrap_err().to_string();
    assert!(err.contains("has the public_key of 'a'"), "{err}");
    let short = text.replace(&key, "0f0f");
    assert!(Config::parse(&short).unwrap_err().to_string().contains("64 hexadecimal"));
    assert!(refused("[witness]", "[security]\nlevel = \"none\"\n[witness]").contains("none"));
    let relative = refused("[witness]", "[security]\nkey_log = \"keys\"\n[witness]");
    assert!(relative.contains("security.key_log"), "{relative}");
}

#[test]
fn addresses_of_both_kinds_are_taken_and_not_mixed_on_one_network() {
    let v6 = GOOD.replace("10.0.0.1\"", "fd00::1\"").replace("10.0.0.2\"", "fd00::2\"");
    let config = Config::parse(&v6).unwrap();
    assert!(config.nodes.values().all(|n| n.addresses.values().all(IpAddr::is_ipv6)));
    let local = v6.replace("fd00::", "fe80::");
    Config::parse(&local).unwrap();
    let scoped = Config::parse(&local.replace("fe80::2", "fe80::2%eth1")).unwrap_err();
    assert!(scoped.to_string().contains("without '%eth1'"), "{scoped}");
    assert!(refused("10.0.0.2\"", "fd00::2\"").contains("use one kind of address"));
    assert!(refused("10.0.0.2\"", "ff02::1\"").contains("cannot be the address of a node"));
    assert!(refused("10.0.0.2\"", "::ffff:10.0.0.2\"").contains("cannot be the address of a node"));
    assert!(refused("10.0.0.2\"", "ten\"").contains("'ten' is not an IPv4 or IPv6"));
}

#[test]
fn the_event_loop_and_the_priority_of_a_network_can_be_chosen() {
    let chosen = GOOD
        .replace("quorum =", "loop = \"epoll\"\nquorum =")
        .replace("interface =", "priority = 7\ninterface =");
    let config = Config::parse(&chosen).unwrap();
    assert_eq!((config.event_loop, config.networks[0].priority), (EventLoop::Epoll, 7));
    let config = Config::parse(GOOD).unwrap();
    assert_eq!((config.event_loop, config.networks[0].priority), (EventLoop::Auto, 0));
}

#[test]
fn fence_agents_are_read_in_order_and_checked() {
    let with = |text: &str| {
        let peer = format!("addresses = {{ private = \"10.0.0.2\" }}\n{text}\n");
        let text = GOOD.replace("addresses = { private = \"10.0.0.2\" }\n", &peer);
        Config::parse(&text)
    };
    let agents = with(
        "[[peer.fence]]\nagent = \"fence_ipmilan\"\naction = \"off\"\nsecrets = \"/etc/s\"\n\
         timeout_ms = 5000\noptions = { ip = \"10.9.0.2\", lanplus = true, privlvl = 4 }\n\
         [[peer.fence]]\nagent = \"/opt/fence_pdu\"",
    );
    let config = agents.unwrap();
    let fence = &config.peers().next().unwrap().fence;
    assert_eq!(fence.len(), 2);
    assert_eq!((fence[0].action, fence[1].action), (FenceAction::Off, FenceAction::Reboot));
    assert_eq!(fence[0].timeout, Duration::from_secs(5));
    let options: Vec<String> =
        fence[0].options.iter().map(|(name, value)| format!("{name}={value}")).collect();
    assert_eq!(options, ["ip=10.9.0.2", "lanplus=1", "privlvl=4"]);
    for (text, word) in [
        ("agent = \"../x\"", "neither"),
        ("agent = \"f\"\noptions = { action = \"on\" }", "next to the options"),
        ("agent = \"f\"\noptions = { ip = \"a\\nb\" }", "control character"),
        ("agent = \"f\"\noptions = { \"a b\" = \"c\" }", "not a valid option name"),
        ("agent = \"f\"\nsecrets = \"s\"", "absolute"),
        ("agent = \"f\"\ntimeout_ms = 1", "100 to 600000"),
        ("agent = \"f\"\naction = \"on\"", "unknown variant"),
    ] {
        let err = with(&format!("[[peer.fence]]\n{text}")).unwrap_err().to_string();
        assert!(err.contains(word), "{text}: {err}");
    }
}

#[test]
fn a_watchdog_must_fit_into_lease_and_margin() {
    let with = |text: &str| Config::parse(&GOOD.replace("[witness]", text));
    assert_eq!(Config::parse(GOOD).unwrap().watchdog, None);
    let found = with("[watchdog]\n[witness]").unwrap().watchdog.unwrap();
    assert_eq!(found.device, PathBuf::from("/dev/watchdog"));
    assert_eq!(found.timeout, Duration::from_secs(2));
    let relative = with("[watchdog]\ndevice = \"w\"\n[witness]").unwrap_err().to_string();
    assert!(relative.contains("absolute"), "{relative}");
    let fast = GOOD.replace("quorum =", "profile = \"fast\"\nquorum =");
    let short = Config::parse(&fast.replace("[witness]", "[watchdog]\n[witness]"));
    let short = short.unwrap_err().to_string();
    assert!(short.contains("raise margin_ms"), "{short}");
}

#[test]
fn the_recorder_has_bounds() {
    assert_eq!(Config::parse(GOOD).unwrap().recorder_bytes, 64 << 20);
    let with = |mib: &str| {
        let text = format!("[recorder]\nsize_mib = {mib}\n[witness]");
        Config::parse(&GOOD.replace("[witness]", &text)).map(|c| c.recorder_bytes)
    };
    assert_eq!(with("0"), Ok(0));
    assert_eq!(with("8"), Ok(8 << 20));
    for bad in ["7", "65537", "-1", "\"much\""] {
        assert!(with(bad).unwrap_err().to_string().contains("size_mib"), "{bad}");
    }
}

#[test]
fn two_nodes_may_have_no_witness() {
    let text = GOOD.replace("\"node-and-disk\"", "\"majority\"");
    let config = Config::parse(text.split("[witness]").next().unwrap()).unwrap();
    assert_eq!((config.nodes.len(), config.witness), (2, None));
}

#[test]
fn each_quorum_type_has_the_witness_that_it_needs_and_no_other() {
    let disk = "disk = \"iscsi://10.0.0.9:3260/iqn.2026-11.test:q/1\"\n    exclusion = \"reserve\"";
    let with = |kind: &str, witness: &str| {
        let text = GOOD.replace("node-and-disk", kind).replace(disk, witness);
        Config::parse(&text).map_err(|e| e.to_string())
    };
    let share = "share = \"/mnt/witness\"";
    let c = with("node-and-share", share).unwrap();
    let witness = c.witness.clone().unwrap();
    assert_eq!(witness.place, "share:/mnt/witness");
    assert_eq!((witness.exclusion, c.votes().total()), (Exclusion::None, 3));
    assert_eq!(with("disk", disk).unwrap().votes().total(), 1);
    assert!(with("node-and-disk", "disk = \"file:/w\"").is_ok());
    for (kind, witness, word) in [
        ("node-and-share", disk, "no disk"),
        ("node-and-share", "share = \"mnt\"", "absolute"),
        ("node-and-share", &format!("{share}\nexclusion = \"reserve\""), "no reservations"),
        ("node-and-disk", "disk = \"file:/w\"\nexclusion = \"reserve\"", "no reservations"),
        (
            "node-and-disk",
            "disk = \"wolfpack-witness1-box-3344\"\nexclusion = \"reserve\"",
            "no reservations",
        ),
        ("node-and-disk", share, "no share"),
        ("node-and-disk", "disk = \"share:/mnt\"", "only quorum type 'node-and-share'"),
        ("node-and-disk", "disk = \"\"", "empty"),
        ("node-and-disk", "", "disk = ..."),
        ("majority", disk, "remove [witness]"),
        ("local", disk, "a single node"),
        ("most", disk, "unknown variant"),
    ] {
        let why = with(kind, witness).unwrap_err();
        assert!(why.contains(word), "{kind}: {why}");
    }
    let no_witness = GOOD.split("[witness]").next().unwrap();
    let share_missing = Config::parse(&no_witness.replace("node-and-disk", "node-and-share"));
    assert!(share_missing.unwrap_err().to_string().contains("share = "));
    let (one, second) = no_witness.rsplit_once("[[peer]]").unwrap();
    assert_eq!(Config::parse(&one.replace("node-and-disk", "local")).unwrap().witness, None);
    let third = second.replace("id = 2", "id = 3").replace("\"b\"", "\"c\"");
    let three = format!("{no_witness}[[peer]]{}", third.replace("10.0.0.2", "10.0.0.3"));
    let c = Config::parse(&three.replace("node-and-disk", "majority")).unwrap();
    assert_eq!((c.votes().total(), c.votes().witness), (3, 0));
}

#[test]
fn hosts_to_reach_are_addresses_of_other_machines() {
    let with = |hosts: &str| format!("interface = \"eth1\"\nreach = [{hosts}]");
    let text = GOOD.replace("interface = \"eth1\"", &with("'10.0.0.254', 'fe80::1'"));
    assert_eq!(Config::parse(&text).unwrap().networks[0].reach.len(), 2);
    let text = GOOD.replace("interface = \"eth1\"", &with("'gateway'"));
    assert!(Config::parse(&text).unwrap().networks[0].reaches_gateway);
    for wrong in ["'router'", "'127.0.0.1'", "'224.0.0.1'", &"'10.0.0.9',".repeat(9)] {
        let said = refused("interface = \"eth1\"", &with(wrong));
        assert!(said.starts_with("network[0].reach: "), "{said}");
    }
}
