//! Import tests with configurations from the Pacemaker and keepalived documentation, and with
//! invalid files.

use super::*;

const CIB: &str = include_str!("../../../tests/import/web.xml");
const CONF: &str = include_str!("../../../tests/import/keepalived.conf");

/// The text that is made, which must be one that 'config apply' reads, and the report.
fn imported(read: Result<Imported, Vec<Wrong>>) -> (String, String) {
    let imported = read.unwrap_or_else(|wrong| panic!("{wrong:?}"));
    let text = declared::text(&imported.declared);
    let again = declared::parse(&text).unwrap_or_else(|wrong| panic!("{wrong:?}\n{text}"));
    assert_eq!(declared::text(&again), text);
    (text, imported.report.text(Path::new("f")))
}

fn networks(given: &[&str]) -> Networks {
    let given: Vec<String> = given.iter().map(|text| (*text).to_owned()).collect();
    Networks::parse(&given).unwrap()
}

fn wrong(read: Result<Imported, Vec<Wrong>>) -> Vec<Wrong> {
    let mut wrong = read.expect_err("it is taken");
    wrong.sort();
    wrong
}

#[track_caller]
fn says(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "'{part}' is missing in:\n{text}");
    }
}

#[test]
fn a_cib_becomes_groups_and_resources() {
    let (text, report) = imported(pacemaker::read(CIB, &networks(&[])));
    assert_eq!(text, include_str!("../../../tests/import/web.toml"), "{report}");
    says(
        &report,
        &[
            "f:17: resource 'ClusterIP' in group 'ClusterIP'",
            "f:17: 'ClusterIP' becomes an 'ip-address' on network 'public'",
            "f:50: 'WebSite' is in group 'ClusterIP'",
            "f:45: clone 'dlm-clone': 'controld' needs Pacemaker or Corosync",
            "f:46: fencing agent 'fence_ipmilan' ('ipmi')",
            "f:52: constraint 'cli-prefer-WebSite': it remains from a manual move",
            "f:60: constraint 'dlm-first': it refers to 'dlm-clone', which is left out",
            "node 'pcmk-2' is on standby",
        ],
    );
}

/// A CIB with these parts, each on its line: nodes 'n1' and 'n2' in line 1.
fn cib(resources: &str, constraints: &str) -> String {
    format!(
        "<cib><configuration><nodes><node id='1' uname='n1'/><node id='2' uname='n2'/></nodes>\n\
         <resources>{resources}</resources>\n<constraints>{constraints}</constraints>\n\
         </configuration></cib>"
    )
}

const A: &str = "<primitive id='a' class='ocf' provider='heartbeat' type='Dummy'/>";
const B: &str = "<primitive id='b' class='ocf' provider='heartbeat' type='Dummy'/>";

/// What cannot be used is left out, with its line; the rest is taken.
#[test]
fn lines_that_cannot_be_used_are_left_out_and_said() {
    let text = r#"<cib><configuration>
<nodes><node uname="a"/><node/></nodes>
<resources>
<primitive id="x" class="ocf" provider="heartbeat"/>
<primitive id="y" class="lsb" type="y"><operations><op name="monitor" interval="soon"/></operations></primitive>
<primitive class="lsb" type="z"/>
<primitive id="t" template="none"/>
</resources>
<constraints>
<rsc_location id="l" rsc="y" node="b" score="1"/>
<rsc_location id="m" rsc="nobody" node="a" score="1"/>
<rsc_colocation id="c" rsc="y" with-rsc="y" score="much"/>
<rsc_order id="o" first="y"/>
<rsc_fancy id="f"/>
</constraints></configuration></cib>"#;
    let (text, report) = imported(pacemaker::read(text, &networks(&[])));
    assert_eq!(text.matches("[resource.").count(), 1, "{text}");
    for line in [2, 4, 5, 6, 7, 10, 11, 12, 13, 14] {
        assert!(report.contains(&format!("  f:{line}: ")), "{line} in {report}");
    }
    // An id twice is refused by Pacemaker too: nobody can say which is meant.
    let twice = wrong(pacemaker::read(&cib(&format!("{A}\n{A}"), ""), &networks(&[])));
    assert_eq!(twice[0].0, 3, "{twice:?}");
    for (text, part) in [("primitive web apache", "cibadmin --query"), ("<html/>", "not a CIB")] {
        let why = wrong(pacemaker::read(text, &networks(&[])));
        assert!(why[0].1.contains(part), "{why:?}");
    }
}

/// Forms that public clusters have. Each: resources, constraints, what the text must have and must not have, and
/// what the report says.
#[test]
fn nothing_of_a_cib_is_lost_without_a_word() {
    let both = format!("{A}{B}");
    let location = |id: &str, of: &str, node: &str, score: &str| {
        format!("<rsc_location id='{id}' rsc='{of}' node='{node}' score='{score}'/>")
    };
    let address = |more: &str| {
        format!(
            "<primitive id='ip' class='ocf' provider='heartbeat' type='IPaddr2'><instance_attributes id='i'>\
             <nvpair id='i1' name='ip' value='192.0.2.10 '/>{more}</instance_attributes></primitive>"
        )
    };
    let mask = |mask: &str| format!("<nvpair id='i2' name='cidr_netmask' value='{mask}'/>");
    let monitors = "<primitive id='a' class='ocf' provider='heartbeat' type='Dummy'><operations>\
                    <op id='m1' name='monitor' interval='300s' role='Stopped'/>\
                    <op id='m2' name='monitor' interval='PT1M' timeout='20S'/>\
                    <op id='m3' name='monitor' interval='5s' enabled='false'/></operations></primitive>";
    let group = format!(
        "<group id='g'><meta_attributes id='m'><nvpair id='m1' name='target-role' value='Stopped'/>\
         <nvpair id='m2' name='is-managed' value='false'/><nvpair id='m3' name='migration-threshold' \
         value='1'/></meta_attributes>{both}</group>"
    );
    let rules = "<rsc_location id='l' rsc='a'><rule id='r1' score='50'><expression id='e1' \
                 attribute='#uname' operation='eq' value='n2'/></rule><rule id='r2' score='-INFINITY'>\
                 <expression id='e2' attribute='#uname' operation='ne' value='n2'/></rule></rsc_location>";
    let service = "<primitive id='db' class='systemd' type='mariadb'><operations><op id='s' name='start' \
                   timeout='60s'/><op id='t' name='stop' timeout='30s'/><op id='m' name='monitor' \
                   interval='10s' timeout='5s'/></operations></primitive>";
    let order = |more: &str| format!("<rsc_order id='o' first='a' then='b' {more}/>");
    let template = "<template id='t' class='ocf' provider='heartbeat' type='Dummy'/><primitive id='a' \
                    template='t'/><primitive id='b' template='t'/>";
    let set = |more: &str| {
        format!(
            "<rsc_colocation id='c' score='INFINITY'><resource_set id='s' {more}><resource_ref id='a'/>\
             <resource_ref id='b'/></resource_set></rsc_colocation>"
        )
    };
    let with = |more: &str| format!("<rsc_colocation id='c' rsc='a' with-rsc='b' {more}/>");
    type Parts<'a> = &'a [&'a str];
    let cases: [(&str, &str, Parts<'_>, Parts<'_>, Parts<'_>); 22] = [
        (A, rules, &["preferred = [\"n2\"]", "possible_owners = [\"n2\"]"], &[], &[]),
        (&both, &order("kind='Optional'"), &[], &["after ="], &["'o': an optional order"]),
        (&both, &order("score='0'"), &[], &["after ="], &["'o': an optional order"]),
        (&both, &order("kind='Mandatory'"), &["after = [\"a\"]"], &[], &[]),
        (&both, &order("first-action='stop'"), &[], &["after ="], &["it refers to stops"]),
        (
            &group,
            "",
            &["maintenance = \"yes\"", "restart_threshold = 0"],
            &[],
            &["target-role=Stopped"],
        ),
        (&address(&mask("255.255.255.0")), "", &["\"192.0.2.10/24\""], &[], &[]),
        (
            &address(&mask("99")),
            "",
            &["ocf:heartbeat:IPaddr2"],
            &[],
            &["'99' is not a prefix length"],
        ),
        (&address(""), "", &["ocf:heartbeat:IPaddr2"], &[], &["has no prefix length"]),
        (
            monitors,
            "",
            &["looks_alive_ms = 60000", "monitor_timeout_ms = \"20000\""],
            &[],
            &["switched off there", "for the role Stopped"],
        ),
        (
            service,
            "",
            &["pending_timeout_ms = 60000"],
            &[],
            &["a check has no separate time limit (5 s"],
        ),
        (
            &both,
            &with("score='INFINITY' node-attribute='site'"),
            &["[group.\"b\"]"],
            &[],
            &["same 'site'"],
        ),
        (
            &both,
            &set("sequential='false'"),
            &["[group.\"b\"]"],
            &[],
            &["do not depend on each other"],
        ),
        (&both, &set("role='Master'"), &["[group.\"b\"]"], &[], &["has that role"]),
        (&both, &with("score='infinity'"), &[], &["[group.\"b\"]"], &["'b' is in group 'a'"]),
        (
            &both,
            &with("score='INFINITY' influence='false'"),
            &[],
            &["[group.\"b\"]"],
            &["influence=\"false\" of <rsc_colocation>"],
        ),
        (template, &location("l", "t", "n1", "100"), &["preferred = [\"n1\"]"], &[], &[]),
        (
            A,
            &location("l", "a", "gone", "100"),
            &[],
            &["preferred"],
            &["node 'gone', which is not a member"],
        ),
        (
            &both,
            "<rsc_order id='o' first='a' then='gone'/>",
            &[],
            &["after"],
            &["no resource 'gone'"],
        ),
        // Circles, which 'config apply' would refuse.
        (
            &both,
            &format!("{}<rsc_order id='p' first='b' then='a'/>", order("")),
            &["after ="],
            &[],
            &["which waits for it"],
        ),
        (
            A,
            &(location("l", "a", "n1", "9") + &location("m", "a", "n2", "9")),
            &[],
            &["failback"],
            &[],
        ),
        (A, &location("l", "a", "n1", "9"), &["failback = \"immediate\""], &[], &[]),
    ];
    for (resources, constraints, has, lacks, said) in cases {
        let text = cib(resources, constraints);
        let (made, report) = imported(pacemaker::read(&text, &networks(&[])));
        says(&made, has);
        says(&report, said);
        for part in lacks {
            assert!(!made.contains(part), "'{part}' is in:\n{made}\nmade from {text}");
        }
    }
}

#[test]
fn the_same_cause_is_said_once_and_priorities_keep_their_order() {
    let many: Vec<String> = (0..50)
        .map(|n| format!("<rsc_location id='l{n}' rsc='a' node='gone' score='1'/>\n"))
        .collect();
    let (_, report) = imported(pacemaker::read(&cib(A, &many.concat()), &networks(&[])));
    assert_eq!(report.matches("'gone'").count(), 1, "{report}");
    says(&report, &["(and in 49 more lines)"]);

    let with = |id: &str, priority: i64| {
        format!(
            "<primitive id='{id}' class='ocf' type='Dummy'><meta_attributes id='{id}m'><nvpair \
             id='{id}p' name='priority' value='{priority}'/></meta_attributes></primitive>"
        )
    };
    let all = [with("a", -5), with("b", 5000), with("c", 0), with("d", 2000)].concat();
    let (made, report) = imported(pacemaker::read(&cib(&all, ""), &networks(&[])));
    says(&made, &["priority = 1999\n", "priority = 2002\n", "priority = 2001\n"]);
    says(&report, &["renumbered from 1 to 3000, in the same order"]);
}

#[test]
fn interfaces_there_are_networks_here() {
    let address = |id: &str, interface: &str| {
        format!(
            "<primitive id='{id}' class='ocf' provider='heartbeat' type='IPaddr2'><instance_attributes \
             id='{id}i'><nvpair id='{id}1' name='ip' value='192.0.2.1'/><nvpair id='{id}2' \
             name='cidr_netmask' value='24'/><nvpair id='{id}3' name='nic' value='{interface}'/>\
             </instance_attributes></primitive>"
        )
    };
    let text = cib(&(address("in", "eth0") + &address("out", "eth1")), "");
    let given = networks(&["eth1=storage", "clients"]);
    let (made, report) = imported(pacemaker::read(&text, &given));
    says(&made, &["network = \"clients\"", "network = \"storage\""]);
    says(
        &report,
        &["'--network eth0=NETWORK' names another", "'storage' (interface 'eth1' there)"],
    );
    assert!(Networks::parse(&["eth0=no such".into()]).is_err());
}

#[test]
fn keepalived_becomes_addresses_that_move_together() {
    let (text, report) = imported(keepalived::read(CONF, &networks(&[])));
    says(
        &text,
        &[
            "[group.\"VG1\"]\nfailback = \"immediate\"\n",
            "[group.\"db\"]\nfailback = \"prevent\"\n",
            "[resource.\"inside-address\"]\ngroup = \"VG1\"\ntype = \"ip-address\"\n\
             address = \"10.0.0.1/32\"\nnetwork = \"public\"\n",
            "address = \"2001:db8::10/64\"",
            "address = \"10.0.0.9/16\"",
        ],
    );
    assert_eq!(text.matches("[group.").count(), 2, "{text}");
    says(
        &report,
        &[
            "f:2: 'global_defs'",
            "f:22: priority 150 of 'outside'",
            "f:29: 203.0.113.10/24 becomes resource 'outside-address' in group 'VG1'",
            "f:32: 'track_script' of 'outside': make the program",
            "f:57: 203.0.113.10:80 becomes the load balancer 'VG1-80'",
        ],
    );
}

#[test]
fn a_virtual_server_keeps_weights_checks_and_its_fallback() {
    let conf = "vrrp_instance web { virtual_ipaddress { 10.0.0.5/24 } }
virtual_server 10.0.0.5 80 {
  lb_algo wlc\n lb_kind DR\n persistence_timeout 50\n delay_loop 0.5\n sorry_server 10.0.0.9 80
  real_server 10.0.0.6 80 { weight 3\n HTTP_GET { url { path /up\n digest 00 }\n connect_port 81 } }
  real_server 10.0.0.7 80 { weight 0\n MISC_CHECK { } }
}
virtual_server fwmark 1 { }
virtual_server 10.0.0.5 81 { lb_kind TUN }";
    let (text, report) = imported(keepalived::read(conf, &networks(&[])));
    says(
        &text,
        &[
            "10.0.0.6:80=3,10.0.0.7:80",
            "drain = \"10.0.0.7:80",
            "http:81/up",
            "\"direct",
            "\"client",
            "500",
            "10.0.0.9:80",
        ],
    );
    says(
        &report,
        &[
            "'wlc'",
            "'digest'",
            "'MISC_CHECK'",
            "check of the first server",
            "fwmark 1'",
            "TUN is not",
        ],
    );
}

#[test]
fn a_virtual_domain_is_carried_over_if_its_file_is_here() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let cib = format!(
        "<cib><configuration><resources><primitive id='erp' class='ocf' provider='heartbeat' type='VirtualDomain'>
         <instance_attributes id='i'><nvpair id='c' name='config' value='{}'/></instance_attributes>
         </primitive></resources></configuration></cib>",
        file.path().display()
    );
    says(&imported(pacemaker::read(&cib, &networks(&[]))).1, &["'erp' keeps its agent"]);
    std::fs::write(&file, "<domain type=\"kvm\">\r\n<name>erp</name><os/></domain>").unwrap();
    says(
        &imported(pacemaker::read(&cib, &networks(&[]))).0,
        &["virtual-machine", "<name>erp</name>", "\"shared\""],
    );
}

#[test]
fn all_mistakes_of_a_keepalived_file_are_told_with_their_lines() {
    let text = "\
vrrp_sync_group G {
  group { a b }
}
vrrp_instance a {
  virtual_ipaddress {
    10.0.0.300/24
    10.0.0.3/33
    fe80::1/x
  }
}
vrrp_instance {
}
";
    let wrong = wrong(keepalived::read(text, &networks(&[])));
    let lines: Vec<usize> = wrong.iter().map(|w| w.0).collect();
    assert_eq!(lines, [2, 6, 7, 8, 11], "{wrong:?}");
}

#[test]
fn an_instance_that_stays_keeps_its_sync_group() {
    let text = "vrrp_sync_group G {\n group {\n a\n b\n }\n}\nvrrp_instance a {\n}\nvrrp_instance b {\n \
                nopreempt\n}\n";
    let (made, _) = imported(keepalived::read(text, &networks(&[])));
    says(&made, &["[group.\"G\"]\nfailback = \"prevent\""]);
    let why = wrong(keepalived::read(CIB, &networks(&[])));
    assert!(why[0].1.contains("import pacemaker"), "{why:?}");
}

/// Cut anywhere or with any byte changed, a file is read or refused: nothing panics.
#[test]
fn damaged_files_are_no_panic() {
    type Reader = fn(&str, &Networks) -> Result<Imported, Vec<Wrong>>;
    let none = networks(&[]);
    let files: [(&str, Reader); 2] = [(CIB, pacemaker::read), (CONF, keepalived::read)];
    for (text, read) in files {
        for cut in (0..text.len()).step_by(3) {
            let _ = read(&text[..cut], &none);
            let mut bytes = text.as_bytes().to_vec();
            bytes[cut] = b"{}\"<>/ 0-"[cut % 9];
            if let Ok(imported) = read(&String::from_utf8(bytes).unwrap(), &none) {
                let text = declared::text(&imported.declared);
                assert!(declared::parse(&text).is_ok(), "{text}");
            }
        }
    }
    let bomb = "<!DOCTYPE c [<!ENTITY a \"aaaa\">]><cib>&a;</cib>";
    assert_eq!(wrong(pacemaker::read(bomb, &none))[0].0, 1);
    let deep = "<a>".repeat(100_000);
    assert!(pacemaker::read(&deep, &none).is_err());
}

#[test]
fn names_are_possible_and_taken_once() {
    let (mut names, mut report) = (Names::default(), Report::default());
    let mut take = |name: &str| names.take(name, 1, &mut report);
    assert_eq!([take("web"), take("web"), take("web")], ["web", "web-2", "web-3"]);
    assert_eq!([take("a b/c"), take("--"), take("ü1")], ["a-b-c", "unnamed", "1"]);
    let long = "x".repeat(100);
    assert_eq!((take(&long).len(), take(&long).len()), (63, 63));
    assert_eq!(report.changed.len(), 7);
}

#[test]
fn drbd_under_a_file_system_becomes_a_mirrored_disk() {
    let pair = |name: &str, value: &str| format!("<nvpair name='{name}' value='{value}'/>");
    let clone = |name: &str| {
        format!(
            "<master id='ms-{name}'><primitive id='p-{name}' class='ocf' provider='linbit' type='drbd'>\
             <instance_attributes>{}</instance_attributes></primitive></master>",
            pair("drbd_resource", name)
        )
    };
    let constraints = "\
        <rsc_colocation id='c' rsc='shop' with-rsc='ms-r1' with-rsc-role='Master' score='INFINITY'/>\
        <rsc_order id='o' first='ms-r1' first-action='promote' then='shop' then-action='start'/>\
        <rsc_colocation id='d' rsc='b' with-rsc='ms-r1' with-rsc-role='Promoted' score='INFINITY'/>\
        <rsc_order id='p' first='ms-r1' first-action='promote' then='b'/>\
        <rsc_location id='drbd-fence-by-handler-r1' rsc='ms-r1' node='n2' role='Master' score='-INFINITY'/>";
    for device in ["/dev/drbd/by-res/r1/0", "/dev/drbd1"] {
        let values = [("device", device), ("directory", "/srv/shop"), ("fstype", "xfs")];
        let values = values.map(|(name, value)| pair(name, value)).concat();
        let resources = format!(
            "<group id='shop'>{A}<primitive id='fs' class='ocf' provider='heartbeat' type='Filesystem'>\
             <instance_attributes>{values}</instance_attributes></primitive></group>{}{}{B}",
            clone("r0"),
            clone("r1")
        );
        let (text, report) =
            imported(pacemaker::read(&cib(&resources, constraints), &networks(&[])));
        let has = ["type = \"physical-disk\"", "disk = \"r1\"", "mount_point = \"/srv/shop\""];
        says(&text, &has);
        assert_eq!(text.matches("[group.").count(), 1, "{text}");
        assert_eq!(text.matches("depends_on = [\"fs\"]").count(), 1, "{text}");
        assert!(!text.contains("possible_owners") && !text.contains("mount_options"), "{text}");
        let adopt = "wolfpack disk mirror r1 --on n1:DEVICE,n2:DEVICE --adopt";
        says(&report, &[adopt, "clone 'ms-r0': no Filesystem", "a copy is outdated"]);
        assert!(!report.contains("roles") && !report.contains("waits for it"), "{report}");
    }
}

#[test]
fn a_ping_resource_becomes_hosts_to_reach() {
    let cib = r#"<cib><configuration><resources>
        <primitive id="web" class="systemd" type="nginx"/>
        <clone id="ping-clone"><primitive id="gw" class="ocf" provider="pacemaker" type="ping">
          <instance_attributes id="i">
            <nvpair id="h" name="host_list" value="10.0.0.1 router 10.0.0.2"/>
          </instance_attributes>
        </primitive></clone>
        </resources><constraints>
        <rsc_location id="connected" rsc="web"><rule id="r" score="-INFINITY" boolean-op="or">
          <expression id="e1" attribute="pingd" operation="not_defined"/>
          <expression id="e2" attribute="pingd" operation="lt" value="1"/>
        </rule></rsc_location>
        </constraints></configuration></cib>"#;
    let (text, report) = imported(pacemaker::read(cib, &networks(&["lan"])));
    assert!(!text.contains("gw") && !report.contains("let systemd"), "{text}{report}");
    says(
        &report,
        &[
            r#"[[network]] 'lan': reach = ["10.0.0.1", "10.0.0.2"]"#,
            "hosts 'router' of ping resource 'gw'",
            "constraint 'connected': with 'reach'",
        ],
    );
}

#[test]
fn alerts_become_commands_that_add_receivers() {
    let networks = Networks::parse(&[]).unwrap();
    let commands = |imported: Imported| -> Vec<String> {
        let notes = imported.report.changed.into_iter();
        notes
            .filter_map(|(_, what)| Some(what.split_once("run: wolfpack notify add ")?.1.into()))
            .collect()
    };
    let cib = r#"<cib><configuration><resources/><alerts>
        <alert id="mail" path="/a/alert_smtp.sh"><recipient id="r" value="ops@example.com"/></alert>
        <alert id="log" path="/a/alert_file.sh"><recipient id="s" value="/x; y"/></alert>
        </alerts></configuration></cib>"#;
    let expected = [
        "mail --mail ops@example.com",
        r"log --run 'env '\''CRM_alert_recipient=/x; y'\'' /a/alert_file.sh'",
    ];
    assert_eq!(commands(pacemaker::read(cib, &networks).unwrap()), expected);
    let conf = "global_defs {\nnotification_email {\na@x\nb@x\n}\nsmtp_server mx\n}\nvrrp_instance v {\nsmtp_alert\n}\n";
    assert_eq!(
        commands(keepalived::read(conf, &networks).unwrap()),
        ["mail --mail a@x,b@x --smtp smtp://mx:25"]
    );
    assert!(
        commands(keepalived::read(&conf.replace("alert", "alert off"), &networks).unwrap())
            .is_empty()
    );
}

fn two_nodes(resources: &str, constraints: &str) -> (String, String) {
    let cib = format!(
        "<configuration><nodes><node uname='a'/><node uname='b'/></nodes><resources>{resources}</resources>\
         <constraints>{constraints}</constraints></configuration>"
    );
    imported(pacemaker::read(&cib, &networks(&[])))
}

#[test]
fn clones_run_on_every_node_and_constraints_follow_their_roles() {
    let (text, report) = two_nodes(
        "<master id='db'><primitive id='pg' class='ocf' provider='heartbeat' type='pgsqlms'/></master>\
         <clone id='web'><primitive id='httpd' class='systemd' type='httpd'/></clone>\
         <primitive id='app' class='systemd' type='app'/><primitive id='front' class='systemd' type='front'/>\
         <master id='many'><primitive id='g' class='ocf' provider='heartbeat' type='galera'/></master>",
        "<rsc_colocation id='1' rsc='app' with-rsc='db' with-rsc-role='Master' score='INFINITY'/>\
         <rsc_order id='2' first='db' first-action='promote' then='app' then-action='start'/>\
         <rsc_colocation id='3' rsc='front' with-rsc='web' score='INFINITY'/>\
         <rsc_colocation id='4' rsc='web' with-rsc='app' score='INFINITY'/>\
         <rsc_location id='5' rsc='web' node='a' score='-INFINITY'/>\
         <rsc_location id='6' rsc='db' role='Master' node='b' score='50'/>",
    );
    let made = declared::parse(&text).unwrap();
    let groups = [
        ("db", "every", "all"),
        ("web", "every", "b"),
        ("front", "needs", "web"),
        ("db-primary", "preferred", "b"),
    ];
    for (name, key, value) in groups {
        assert_eq!(made.groups[name].get(key), Some(value), "{text}");
    }
    for (name, key, value) in [
        ("pg", "promoted", "true"),
        ("db-primary", "of", "db"),
        ("app", "depends_on", "db-primary"),
    ] {
        assert_eq!(made.resources[name].get(key), Some(value), "{text}");
    }
    says(&report, &["constraint '4': a clone can only be needed", "master 'many': 'galera' needs"]);
}

#[test]
fn drbd_with_several_volumes_is_left_out_whole() {
    let primitive = |id: &str, kind: &str, pairs: &[(&str, &str)]| {
        let pairs: String = pairs
            .iter()
            .map(|(name, value)| format!("<nvpair name='{name}' value='{value}'/>"))
            .collect();
        format!(
            "<primitive id='{id}' class='ocf' provider='linbit' type='{kind}'><instance_attributes>{pairs}</instance_attributes></primitive>"
        )
    };
    for device in ["/dev/drbd", "/dev/drbd/by-res/r0/"] {
        let mounts = [0, 1].map(|n| {
            primitive(
                &format!("fs{n}"),
                "Filesystem",
                &[("device", &format!("{device}{n}")), ("directory", "/x"), ("fstype", "xfs")],
            )
        });
        let clone = primitive("p", "drbd", &[("drbd_resource", "r0")]);
        let (text, report) =
            two_nodes(&format!("<master id='ms'>{clone}</master>{}", mounts.concat()), "");
        says(&report, &["'fs0' is on one of several volumes", "a mirror has one volume"]);
        assert!(text.is_empty() && !report.contains("drbdadm down"), "{text}{report}");
    }
}

#[test]
fn a_file_system_is_not_put_on_the_only_drbd_resource_that_can_be_imported() {
    let clone = |name: &str, most: u8| {
        format!(
            "<master id='ms-{name}'><meta_attributes><nvpair name='master-max' value='{most}'/></meta_attributes>\
             <primitive id='p-{name}' class='ocf' provider='linbit' type='drbd'><instance_attributes>\
             <nvpair name='drbd_resource' value='{name}'/></instance_attributes></primitive></master>"
        )
    };
    let mount = "<primitive id='www' class='ocf' provider='heartbeat' type='Filesystem'><instance_attributes>\
        <nvpair name='device' value='/dev/drbd1'/><nvpair name='directory' value='/srv'/>\
        <nvpair name='fstype' value='ext4'/></instance_attributes></primitive>";
    for (other, is_used) in [(String::new(), true), (clone("web", 2), false)] {
        let (text, _) = two_nodes(&(clone("vm", 1) + &other + mount), "");
        assert_eq!(text.contains("disk = \"vm\""), is_used, "{text}");
    }
}

#[test]
fn a_file_system_on_a_shared_disk_becomes_a_physical_disk() {
    for (device, disk, partition) in [
        ("/dev/sdb", Some("/dev/sdb"), false),
        ("/dev/sdb2", Some("/dev/sdb"), true),
        ("/dev/mapper/mpatha-part2", Some("/dev/mapper/mpatha"), true),
        ("/dev/disk/by-id/wwn-0x60014052", Some("/dev/disk/by-id/wwn-0x60014052"), false),
        ("/dev/disk/by-id/scsi-360014051-part2", Some("/dev/disk/by-id/scsi-360014051"), true),
        ("/dev/vg/www", None, false),
    ] {
        let mount = format!(
            "<primitive id='www' class='ocf' provider='heartbeat' type='Filesystem'><instance_attributes>\
             <nvpair name='device' value='{device}'/><nvpair name='directory' value='/srv'/>\
             <nvpair name='fstype' value='ext4'/></instance_attributes></primitive>"
        );
        let (text, report) = two_nodes(&mount, "");
        let step = disk.map(|disk| format!("'wolfpack disk add www --disk {disk}'"));
        says(&report, &[step.as_deref().unwrap_or("may wait for a watchdog")]);
        assert_eq!(text.contains("physical-disk"), disk.is_some(), "{text}");
        assert_eq!(text.contains("partition = "), partition, "{text}");
    }
}
