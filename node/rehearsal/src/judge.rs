//! Compares what the owner has with what another node has, and says how to mend a difference. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use wolfpack_types::rehearsal::{Drift, DriftCode, Report};

use crate::needs::{DIGEST, Kind, Need, RELEASE, State, Thing, aspect};

/// With another value, a thing is as good as missing.
const DECISIVE: [&str; 3] = [aspect::TYPE, aspect::NUMBER, aspect::INODE];
/// By a part of the path: what a copy alone does not do.
const AFTER_COPY: [(&str, &str); 3] = [
    ("/ca-certificates/", ", then 'update-ca-certificates' on that node"),
    ("/systemd/", ", then 'systemctl daemon-reload' on that node"),
    ("/cron", "; its jobs then run on both nodes, so put 'wolfpack if-owner GROUP --' before them"),
];
const NOT_REPLICATED: &str = "replication does not copy it: make it the same in every server, and in their configuration files";

pub(crate) struct Pair<'a> {
    pub(crate) owner: &'a str,
    pub(crate) node: &'a str,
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
    names.retain(|name| *name != aspect::PLACE && !(is_one && name.starts_with(aspect::CONTENT)));
    names.sort_by_key(|name| !DECISIVE.contains(name));
    names
}

/// One word of a command that a person will paste. The application's users may have chosen the name.
fn quoted(name: &str) -> String {
    name.chars()
        .flat_map(|c| {
            (!c.is_alphanumeric() && !"/._-+:@=,".contains(c))
                .then_some('\\')
                .into_iter()
                .chain([c])
        })
        .collect()
}

impl Pair<'_> {
    /// `measured`: in the order of the things, each with what this node has.
    pub(crate) fn judge(&self, measured: &[(&Need, Option<State>)], report: &mut Report) {
        let (mut alike, mut other_packages, mut missing) =
            (BTreeMap::new(), BTreeSet::new(), Vec::new());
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
                Some((own, aspects)) => self.differs(need, own, aspects[0]),
                None => self.lacks(need),
            };
            // A rolling update must get past packages that were renamed.
            drift.bars &= *kind != Kind::Package
                || !(is_other_release || is_library && has_other_program(measured));
            missing.extend((own.is_none() && name.starts_with('/')).then_some(name));
            report.findings.push(drift);
        }
        let counts =
            Vec::from_iter(alike.iter().map(|(kind, count)| format!("{} {count}", kind.noun())));
        report.proved.extend(
            (!counts.is_empty())
                .then(|| format!("as on node {}: {}", self.owner, counts.join(", "))),
        );
    }

    fn drift(&self, code: DriftCode, need: &Need, what: String, remedy: String) -> Drift {
        let what =
            if need.because.is_empty() { what } else { format!("{what} ({})", need.because) };
        Drift {
            code,
            node: self.node.into(),
            thing: need.thing.to_string(),
            what,
            remedy,
            bars: need.is_vital,
            is_one_way: false,
        }
    }

    fn copy(&self, path: &str) -> String {
        let then =
            AFTER_COPY.iter().find(|(part, _)| path.contains(part)).map_or("", |(_, then)| then);
        // A copy would be outdated at the next renewal, and certbot needs the links that -L replaces.
        if path.starts_with("/etc/letsencrypt") {
            return "have /etc/letsencrypt travel: 'wolfpack role add GROUP certbot', or a checkpoint".into();
        }
        format!("on {}, run 'rsync -aAXRL {} {}:/'{then}", self.owner, quoted(path), self.node)
    }

    fn lacks(&self, need: &Need) -> Drift {
        let (Self { owner, node }, thing @ Thing(kind, name)) = (self, &need.thing);
        let (word, value) =
            (quoted(name), |aspect| need.state.get(aspect).map_or("", String::as_str));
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
            Kind::File | Kind::Directory | Kind::Log => self.copy(name),
            Kind::Link if name.starts_with("/etc/ssl/certs/") => there("update-ca-certificates".into()),
            Kind::Link => there(format!("ln -sT {} {word}", quoted(value(aspect::VALUE)))),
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
        let (Self { owner, node }, thing) = (self, &need.thing);
        let (theirs, word) = (&need.state[name], quoted(&thing.1));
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
            (_, aspect::ENTRIES) => format!("compare 'ls {word}' on both"),
            (Kind::File, aspect::CONTENT) => format!("if the owner's is right, {}", self.copy(&thing.1)),
            _ if name.starts_with(aspect::CONTENT) => format!("if the owner's is right, {}; what the application writes belongs on the group's disk ('wolfpack role add GROUP directory')", self.copy(&thing.1)),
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

    fn need(kind: Kind, name: &str, state: State) -> Need {
        Need {
            thing: Thing(kind, name.into()),
            state,
            is_vital: true,
            because: String::new(),
            package: None,
        }
    }

    /// A `!` marks what bars a move.
    fn found(measured: &[(&Need, Option<State>)]) -> Vec<String> {
        let mut report = Report::default();
        Pair { owner: "a", node: "b" }.judge(measured, &mut report);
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
        let drift =
            Pair { owner: "a", node: "b" }.lacks(&need(Kind::File, "/srv/a b;$(c)", State::new()));
        assert_eq!(drift.remedy, r"on a, run 'rsync -aAXRL /srv/a\ b\;\$\(c\) b:/'");
    }
}
