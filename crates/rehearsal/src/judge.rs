//! Compares what the owner has with what another node has, and says how to mend a difference. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use sha2::{Digest, Sha256};
use wolfpack_admin::rehearsal::{Drift, DriftCode, Report};
use wolfpack_types::text::shell_word as quoted;

use crate::needs::{DIGEST, Kind, Need, RELEASE, State, Thing, aspect};

/// With another value, a thing is as good as missing.
const DECISIVE: [&str; 3] = [aspect::TYPE, aspect::NUMBER, aspect::INODE];
const NOT_REPLICATED: &str = "replication does not copy it: make it the same in every server, and in their configuration files";

pub(crate) struct Pair<'a> {
    pub(crate) group: &'a str,
    pub(crate) owner: &'a str,
    pub(crate) node: &'a str,
    /// When this node's file was written, or what has taken its place.
    pub(crate) written_s: fn(&Path) -> Option<i64>,
}

fn is_same(theirs: &str, ours: &str) -> bool {
    theirs == ours
        || theirs.starts_with(DIGEST) && theirs.split(' ').zip(ours.split(' ')).any(|(a, b)| a == b)
}

/// The aspects in which this node differs, the decisive ones first.
fn differences<'a>(need: &'a Need, own: &State) -> Vec<&'a str> {
    let differing = need
        .state
        .iter()
        .filter(|(name, theirs)| !own.get(*name).is_some_and(|ours| is_same(theirs, ours)));
    // It is no fault of this node that a unit has failed on the owner.
    let mut names = Vec::from_iter(
        differing.filter(|(_, theirs)| *theirs != "failed").map(|(name, _)| name.as_str()),
    );
    let is_one = need.state.contains_key(aspect::PLACE) && !names.contains(&aspect::PLACE);
    names.retain(|name| *name != aspect::PLACE);
    names.retain(|name| !(is_one && [aspect::CONTENT, aspect::TREE].contains(name)));
    names.sort_by_key(|name| !DECISIVE.contains(name));
    names
}

/// What an acknowledgement covers: one node's values of the aspects that differ.
fn side(state: Option<&State>, aspects: &[&str]) -> String {
    let values = Vec::from_iter(aspects.iter().map(|name| state.and_then(|all| all.get(*name))));
    Sha256::digest(format!("{values:?}"))[..6].iter().map(|byte| format!("{byte:02x}")).collect()
}

impl Pair<'_> {
    /// `measured`: in the order of the things, each with what this node has.
    pub(crate) fn judge(&self, measured: &[(&Need, Option<State>)], report: &mut Report) {
        let mut alike = BTreeMap::new();
        let mut other_packages = BTreeSet::new();
        let mut missing = Vec::new();
        let mut is_other_release = false;
        let lacks_child = |top: &str| {
            measured
                .iter()
                .any(|(need, own)| own.is_none() && Path::new(&need.thing.1).starts_with(top))
        };
        for (need, own) in measured {
            let Thing(kind, name) = &need.thing;
            let aspects = own.as_ref().map(|own| differences(need, own));
            let is_alike = aspects.as_ref().is_some_and(Vec::is_empty);
            let build = |state: &State| {
                state.get(aspect::BUILD).or_else(|| state.get(aspect::VERSION)).cloned()
            };
            if *kind == Kind::Package && own.as_ref().and_then(build) != build(&need.state) {
                other_packages.insert(name);
            }
            if is_alike || aspects.as_deref() == Some(&[aspect::BUILD]) {
                *alike.entry(*kind).or_insert(0) += 1;
                continue;
            }
            // Another release, or another version of a program, comes with other libraries and defaults.
            let is_library = *kind == Kind::Package && !need.state.contains_key(aspect::VERSION);
            let is_explained = is_other_release
                && (is_library
                    || need.package.is_some()
                    || own.is_some() && matches!(kind, Kind::Unit | Kind::Sysctl))
                || need.package.as_ref().is_some_and(|package| other_packages.contains(package))
                || missing.iter().any(|top| Path::new(name).starts_with(top)) && !need.is_vital
                || aspects.as_deref() == Some(&[aspect::ENTRIES]) && lacks_child(name);
            is_other_release |= *kind == Kind::System && name == RELEASE;
            if is_explained || *kind == Kind::Log && own.is_none() {
                continue;
            }
            let mut drift = match own.as_ref().zip(aspects) {
                Some((own, aspects)) => Drift {
                    sides: vec![side(Some(&need.state), &aspects), side(Some(own), &aspects)],
                    ..self.differs(need, own, aspects[0])
                },
                // An updated node has other libraries than those that the owner has loaded.
                None if *kind == Kind::File && name.contains(".so") && self.is_newer(need) => {
                    continue;
                }
                None => self.lacks(need),
            };
            // A rolling update must get past packages that were renamed.
            drift.bars &= *kind != Kind::Package
                || !(is_other_release || is_library && has_other_program(measured));
            if own.is_none() && name.starts_with('/') {
                missing.push(name);
            }
            report.findings.push(drift);
        }
        let counts =
            Vec::from_iter(alike.iter().map(|(kind, count)| format!("{} {count}", kind.noun())));
        if !counts.is_empty() {
            report.proved.push(format!("as on node {}: {}", self.owner, counts.join(", ")));
        }
    }

    fn drift(&self, code: DriftCode, need: &Need, what: String, remedy: String) -> Drift {
        let what =
            if need.because.is_empty() { what } else { format!("{what} ({})", need.because) };
        Drift {
            bars: need.is_vital,
            ..Drift::new(code, self.node, need.thing.to_string(), what, remedy)
        }
    }

    fn is_newer(&self, need: &Need) -> bool {
        need.written_s.is_some() && (self.written_s)(need.thing.1.as_ref()) > need.written_s
    }

    fn copy(&self, need: &Need) -> String {
        let Self { group, owner, node, .. } = self;
        // Only the owner may renew the certificates.
        if need.thing.1.starts_with("/etc/letsencrypt") {
            return format!("have /etc/letsencrypt travel: 'wolfpack role add {group} certbot'");
        }
        if need.proposal.is_empty() && need.thing.1.contains("wolfpack") {
            return format!(
                "run 'wolfpack node prepare' on {node}, and undo any edit of a role's file"
            );
        }
        if need.proposal.is_empty() {
            return format!("make it the same on {owner} and {node}");
        }
        let paths = Vec::from_iter(need.proposal.iter().map(|path| quoted(path))).join(" ");
        let then = if need.thing.1.starts_with("/etc/cron") {
            format!("; first put 'wolfpack if-owner {group} --' before its jobs")
        } else {
            String::new()
        };
        format!("run 'wolfpack files add {group} {paths}', which keeps it as on the owner{then}")
    }

    fn add_timer(&self, name: &str) -> String {
        format!(
            "install and enable it there, and have its job follow the group by 'wolfpack role add {} {}'",
            self.group,
            quoted(name)
        )
    }

    fn lacks(&self, need: &Need) -> Drift {
        let Self { owner, node, .. } = self;
        let thing @ Thing(kind, name) = &need.thing;
        let word = quoted(name);
        let value = |aspect| need.state.get(aspect).map_or("", String::as_str);
        let number = |option| {
            need.state
                .get(aspect::NUMBER)
                .map(|number| format!("{option} {number} "))
                .unwrap_or_default()
        };
        let there = |command: String| format!("run '{command}' there");
        let remedy = match kind {
            Kind::Package => there(format!("apt install {word}")),
            Kind::File if need.state.contains_key(aspect::INODE) => "put it on storage that all nodes share".into(),
            Kind::File if value(aspect::TYPE) == "device" => "attach the device there, or load its driver".into(),
            Kind::File if let Some(package) = need.package.as_ref().filter(|_| !name.starts_with("/etc")) => there(format!("apt reinstall {package}")),
            Kind::Directory if need.state.contains_key(aspect::ROOM) => {
                let make = there(format!("install -d -o {} -m {} {word}", value(aspect::OWNER).replace(':', " -g "), value(aspect::MODE)));
                make + if name.contains("/run/") { ", and add it to /etc/tmpfiles.d on every node" } else { "" }
            }
            Kind::File | Kind::Directory | Kind::Log => self.copy(need),
            Kind::Link if name.starts_with("/etc/ssl/certs/") => there("update-ca-certificates".into()),
            Kind::Link => there(format!("ln -sT {} {word}", quoted(value(aspect::VALUE)))),
            Kind::Unit if name.ends_with(".timer") => self.add_timer(name),
            Kind::Unit => format!("install or unmask it there; see 'systemctl status {word}'"),
            Kind::User => there(format!("useradd {}{word}", number("-u"))),
            Kind::Group => there(format!("groupadd {}{word}", number("-g"))),
            Kind::Mount => format!("it is not mounted there, or hangs: compare /etc/fstab with {owner}, and run 'mount {word}'"),
            Kind::Socket => format!("start its server there; 'ss -xlp src {word}' on {owner} names it"),
            Kind::FreePort => format!("stop and disable the program that 'ss -tlnp sport {}' shows there", name.rsplit(':').next().unwrap_or(name)),
            Kind::Address => "have the application listen on the group's address, or on all".into(),
            Kind::Subnet => "connect the node to that subnet, or leave it out of the group's possible owners".into(),
            Kind::Host => format!("compare /etc/hosts and /etc/resolv.conf with {owner}"),
            Kind::Server => format!("it answers {owner}: compare the routes and firewalls, or start a local server there too"),
            Kind::Locale => "add it to /etc/locale.gen there, run 'locale-gen', and restart a database's standby".into(),
            Kind::Setting => NOT_REPLICATED.into(),
            Kind::Memory => "give the node more memory, or the application less".into(),
            Kind::System | Kind::Sysctl | Kind::Unknown => format!("compare the kernel and its modules with {owner}"),
        };
        let what = match kind {
            Kind::FreePort => format!("another program on node '{node}' listens at {name}"),
            Kind::Server => format!("node '{node}' does not reach {thing}"),
            Kind::Host => format!("node '{node}' cannot resolve {thing}"),
            _ => format!("node '{node}' lacks {thing}"),
        };
        self.drift(DriftCode::NodeLacks, need, what, remedy)
    }

    fn differs(&self, need: &Need, own: &State, name: &str) -> Drift {
        let Self { owner, node, .. } = self;
        let thing = &need.thing;
        let theirs = &need.state[name];
        let word = quoted(&thing.1);
        let what = match own.get(name) {
            None => format!("{thing} on node '{node}' lacks the {name} that it has on '{owner}'"),
            Some(_) if theirs.starts_with(DIGEST) => {
                format!("{thing} differs between nodes '{node}' and '{owner}' in the {name}")
            }
            Some(ours) => format!(
                "{thing} has the {name} '{ours:.100}' on node '{node}', but '{theirs:.100}' on '{owner}'"
            ),
        };
        let remedy = match (thing.0, name) {
            (Kind::System, _) if thing.1 == RELEASE => "upgrade the older system".into(),
            (Kind::System, _) => "choose one with 'timedatectl set-timezone'".into(),
            (Kind::Package, _) => format!("run 'apt install {word}' on the node with the older one; see 'apt-mark showhold'"),
            (Kind::Unit, aspect::STATE) if thing.1.ends_with(".timer") => self.add_timer(&thing.1),
            (Kind::Unit, aspect::STATE) => format!("see 'systemctl status {word}' there"),
            (Kind::Unit, _) => format!("compare 'systemctl cat {word}' and /etc/systemd/system.conf* on both, and run 'systemctl daemon-reload'"),
            (kind, aspect::NUMBER) => format!("run '{0}mod -{0:.1} {theirs} {word}' there, and give its files the new number", kind.noun()),
            (Kind::User, _) => format!("run 'usermod -aG {} {word}' there", name.rsplit(' ').next().unwrap_or(name)),
            (Kind::Locale, _) => "indexes on text may be wrong there: give all nodes the same libc, or run REINDEX after the move".into(),
            (Kind::Sysctl, _) => format!("run 'sysctl -w {word}={}' there, and add it to /etc/sysctl.d", quoted(theirs)),
            (Kind::Setting, _) => NOT_REPLICATED.into(),
            (Kind::Host, _) => format!("compare /etc/hosts with {owner}"),
            (Kind::Mount, _) => format!("compare 'findmnt {word}' with {owner}"),
            (Kind::Link, _) => format!("run 'ln -sfT {} {word}' there", quoted(theirs)),
            (_, aspect::OWNER) => format!("run 'chown {theirs} {word}' there"),
            (_, aspect::MODE) => format!("run 'chmod {theirs} {word}' there"),
            (_, aspect::ROOM) => format!("its file system is full or read-only: see 'df {word}' and 'df -i' there"),
            (_, aspect::INODE) => "each node has a file of its own: put it on storage that all nodes share".into(),
            (_, aspect::CONTENT) if self.is_newer(need) => format!("the file on {node} was written later; if that one is right, move the group there first. Then {}", self.copy(need)),
            (_, aspect::CONTENT | aspect::ENTRIES) => self.copy(need),
            (_, aspect::TREE) => format!("{}; what the application writes belongs on the group's disk ('wolfpack role add GROUP directory')", self.copy(need)),
            _ => format!("compare 'namei -l', 'getfacl' and 'getcap' of {word} on both"),
        };
        Drift {
            bars: need.is_vital && DECISIVE.contains(&name),
            ..self.drift(DriftCode::NodeDiffers, need, what, remedy)
        }
    }
}

fn has_other_program(measured: &[(&Need, Option<State>)]) -> bool {
    measured.iter().any(|(need, own)| {
        own.as_ref().is_some_and(|own| differences(need, own) == [aspect::VERSION])
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::state;

    const PAIR: Pair<'_> = Pair { group: "web", owner: "a", node: "b", written_s: |_| Some(10) };

    fn need(kind: Kind, name: &str, state: State) -> Need {
        Need {
            thing: Thing(kind, name.into()),
            state,
            is_vital: true,
            because: String::new(),
            package: None,
            proposal: vec![name.into()],
            written_s: None,
        }
    }

    /// A `!` marks what bars a move.
    fn found(measured: &[(&Need, Option<State>)]) -> Vec<String> {
        let mut report = Report::default();
        PAIR.judge(measured, &mut report);
        report
            .findings
            .iter()
            .map(|drift| format!("{}{}", drift.thing, if drift.bars { "!" } else { "" }))
            .collect()
    }

    #[test]
    fn a_rolling_update_is_not_barred_and_a_broken_installation_is() {
        let version = |version| state([(aspect::VERSION, version)]);
        let build = |build| state([(aspect::UPSTREAM, "3.0"), (aspect::BUILD, build)]);
        let release = need(Kind::System, RELEASE, state([(aspect::VALUE, "12")]));
        let (app, library) =
            (need(Kind::Package, "app", version("1")), need(Kind::Package, "lib", build("3.0.1")));
        let file =
            Need { package: Some("lib".into()), ..need(Kind::File, "/lib/so.3.0.1", State::new()) };
        let with = |system, of_app, of_library: Option<&'static str>| {
            found(&[
                (&release, Some(state([(aspect::VALUE, system)]))),
                (&app, Some(version(of_app))),
                (&library, of_library.map(build)),
                (&file, None),
            ])
        };
        assert_eq!(with("12", "1", Some("3.0.2")), [""; 0]);
        assert_eq!(with("12", "2", None), ["package app", "package lib"]);
        assert_eq!(with("13", "2", None), ["system release", "package app"]);
        assert_eq!(with("12", "1", None), ["package lib!"]);
        assert_eq!(with("12", "1", Some("3.0.1")), ["file /lib/so.3.0.1!"]);
    }

    #[test]
    fn another_number_bars_and_other_content_only_warns() {
        let user = need(Kind::User, "db", state([(aspect::NUMBER, "105")]));
        let file = need(Kind::File, "/etc/a", state([(aspect::CONTENT, "#1 #2")]));
        let with = |number, content| {
            found(&[
                (&user, Some(state([(aspect::NUMBER, number), ("more", "yes")]))),
                (&file, Some(state([(aspect::CONTENT, content)]))),
            ])
        };
        assert_eq!(with("105", "#3 #2"), [""; 0]);
        assert_eq!(with("106", "#2 #1"), ["user db!", "file /etc/a"]);
    }

    #[test]
    fn a_name_stays_text_in_a_remedy() {
        let drift = PAIR.lacks(&need(Kind::File, "/srv/a b&$(c)", State::new()));
        assert!(drift.remedy.starts_with(r"run 'wolfpack files add web /srv/a\ b\&\$\(c\)'"));
    }

    #[test]
    fn a_newer_node_does_not_lack_the_older_library() {
        let with = |name, written_s| {
            found(&[(&Need { written_s, ..need(Kind::File, name, State::new()) }, None)])
        };
        assert_eq!(with("/srv/libz-1.so", Some(9)), [""; 0]);
        assert_eq!(with("/srv/libz-1.so", Some(11)), ["file /srv/libz-1.so!"]);
        assert_eq!(with("/srv/prices", Some(9)), ["file /srv/prices!"]);
    }

    #[test]
    fn an_acknowledgement_outlasts_a_move_and_no_change() {
        let drift = |theirs, ours| {
            let file = need(Kind::File, "/etc/a", state([(aspect::CONTENT, theirs)]));
            let mut report = Report::default();
            PAIR.judge(&[(&file, Some(state([(aspect::CONTENT, ours)])))], &mut report);
            report.findings.remove(0)
        };
        let silences = [wolfpack_admin::silence::Silence {
            from_s: None,
            problem: "node-differs/web/b/file:/etc/a".into(),
            by: "root".into(),
            comment: String::new(),
            until_s: None,
            severity: wolfpack_types::event::Severity::Warning,
            sides: drift("#1", "#2").sides,
        }];
        let pairs = [("#1", "#2"), ("#2", "#1"), ("#3", "#2"), ("#1", "#3")];
        let wanted = pairs.map(|(theirs, ours)| drift(theirs, ours).is_wanted("web", &silences));
        assert_eq!(wanted, [true, true, false, false]);
    }
}
