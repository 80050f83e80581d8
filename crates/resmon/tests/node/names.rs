//! Network Name against a real DNS server (`named`) in another network, and in a hosts file.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};

use wolfpack_types::monitor::{GuardEvent, MonitorCommand, ResourceSpec};

use crate::lab::{self, Lab, Service, eventually, spec};

const SERVER: &str = "10.77.0.2";

/// A key of the name `web`; another one for each number.
fn key(number: u8) -> String {
    let secret = format!("{number}").repeat(42);
    format!("key \"web\" {{\n algorithm hmac-sha256;\n secret \"{secret}A=\";\n}};\n")
}

struct Named(Child);

impl Named {
    fn start(lab: &Lab) -> Self {
        let dir = lab.path("dns");
        fs::create_dir_all(&dir).unwrap();
        let text = format!(
            "{}options {{ directory \"{}\"; listen-on {{ {SERVER}; }}; listen-on-v6 {{ none; }};\n\
             pid-file none; session-keyfile none; recursion no; dnssec-validation no; }};\n\
             controls {{ }};\n\
             zone \"example.com\" {{ type master; file \"forward\"; allow-update {{ key web; }}; }};\n\
             zone \"77.10.in-addr.arpa\" {{ type master; file \"back\"; allow-update {{ key web; }}; }};\n",
            key(1),
            dir.display(),
        );
        fs::write(dir.join("conf"), text).unwrap();
        for zone in ["forward", "back"] {
            let text = "$TTL 300\n@ SOA ns.example.net. root.example.net. 1 3600 600 86400 60\n\
                        @ NS ns.example.net.\nold CNAME web.example.net.\n";
            fs::write(dir.join(zone), text).unwrap();
        }
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "nsenter"]);
        command.arg(format!("--net=/run/netns/{}", lab.peer_ns()));
        command.args(["named", "-g", "-c"]).arg(dir.join("conf"));
        let log = fs::File::create(dir.join("log")).unwrap();
        let named = Self(command.stdin(Stdio::null()).stderr(log).spawn().unwrap());
        eventually("the DNS server answers", || !ask(lab, &["example.com", "SOA"]).is_empty());
        named
    }
}

impl Drop for Named {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn ask(lab: &Lab, question: &[&str]) -> String {
    let server = format!("@{SERVER}");
    let program = ["dig", "-r", "+short", "+time=1", "+tries=1", &server];
    let answer = lab.in_peer(&[&program, question].concat());
    if answer.contains(";;") { String::new() } else { answer }
}

fn name(n: u128, properties: &[(&str, &str)]) -> ResourceSpec {
    // As the core hands it on, of the addresses that it depends on.
    let given = [&[("name", "web.example.com"), ("ip_addresses", "10.77.0.50")], properties];
    spec(n, "network-name", &given.concat())
}

fn setup() -> Option<(Lab, Service, lab::Monitor)> {
    lab::can_run().then(|| {
        let lab = Lab::new();
        let service = Service::with_lease(&lab, 1);
        let monitor = service.start_monitor(1);
        (lab, service, monitor)
    })
}

#[test]
#[ignore = "extended: needs BIND"]
fn a_name_is_in_dns_and_is_put_right() {
    if !lab::is_installed("/usr/sbin/named", "bind9")
        || !lab::is_installed("/usr/bin/nsupdate", "bind9-dnsutils")
    {
        return;
    }
    let Some((lab, _instance, monitor)) = setup() else { return };
    for number in [1, 2] {
        let file = lab.path(&format!("key{number}"));
        fs::write(&file, key(number)).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    }
    let (good, wrong) = (lab.path("key1"), lab.path("key2"));
    let (good, wrong) = (good.to_str().unwrap(), wrong.to_str().unwrap());
    let web = name(1, &[("dns_server", SERVER), ("key_file", good), ("reverse", "true")]);
    // Nobody answers: the group runs all the same, and the name comes when the server does.
    monitor.online(&web).unwrap();
    let _named = Named::start(&lab);
    eventually("the name is known", || ask(&lab, &["web.example.com"]) == "10.77.0.50\n");
    eventually("it leads back", || ask(&lab, &["-x", "10.77.0.50"]) == "web.example.com.\n");
    let change = format!(
        "printf 'server {SERVER}\\nupdate delete web.example.com. A\\n\
         update add web.example.com. 60 A 10.77.0.99\\nsend\\n' | nsupdate -k {good}"
    );
    lab.in_peer(&["sh", "-c", &change]);
    eventually("it is put right", || ask(&lab, &["web.example.com"]) == "10.77.0.50\n");
    monitor.offline(&web).unwrap();
    assert_eq!(ask(&lab, &["web.example.com"]), "10.77.0.50\n", "it stays where the address goes");

    // Nothing is to be changed, so no key is needed; another address needs one.
    let mut other = name(2, &[("dns_server", SERVER), ("key_file", wrong)]);
    monitor.online(&other).unwrap();
    monitor.offline(&other).unwrap();
    other = name(3, &[("dns_server", SERVER), ("key_file", wrong), ("ip_addresses", "10.77.0.51")]);
    let why = monitor.online(&other).unwrap_err();
    assert!(why.contains("refuses the name") && why.contains("BADSIG"), "{why}");
    // The server would answer that all went well, and go on to lead clients elsewhere.
    let alias = name(4, &[("dns_server", SERVER), ("key_file", good), ("name", "old.example.com")]);
    let why = monitor.online(&alias).unwrap_err();
    assert!(why.contains("old.example.com: DNS has an alias (CNAME)"), "{why}");
    fs::write(wrong, key(1).replace('A', "!")).unwrap();
    let why = monitor.online(&other).unwrap_err();
    assert!(why.contains("cannot read the key file") && !why.contains("1111"), "{why}");
    assert_eq!(ask(&lab, &["web.example.com"]), "10.77.0.50\n");

    // A deleted resource takes its own addresses along, and no others.
    let add = change.replace("update delete web.example.com. A\\n", "");
    lab.in_peer(&["sh", "-c", &add]);
    monitor.send(&MonitorCommand::Forget { resource: web });
    eventually("the name is gone", || ask(&lab, &["web.example.com"]) == "10.77.0.99\n");
    eventually("nothing leads to it", || ask(&lab, &["-x", "10.77.0.50"]).is_empty());
}

#[test]
fn a_name_is_in_a_hosts_file_while_it_is_online() {
    let Some((lab, mut instance, monitor)) = setup() else { return };
    let file = lab.path("hosts");
    fs::write(&file, "127.0.0.1 localhost\n").unwrap();
    let text = || fs::read_to_string(&file).unwrap();
    let web = name(1, &[("hosts_file", file.to_str().unwrap())]);
    monitor.online(&web).unwrap();
    assert!(text().contains("\n10.77.0.50 web.example.com # wolfpack "), "{}", text());
    monitor.offline(&web).unwrap();
    assert_eq!(text(), "127.0.0.1 localhost\n");
    monitor.online(&web).unwrap();
    instance.stop_lease();
    eventually("everything has ended", || match instance.event().0 {
        GuardEvent::Terminated { left, .. } => left.is_empty(),
        _ => false,
    });
    assert_eq!(text(), "127.0.0.1 localhost\n");
}
