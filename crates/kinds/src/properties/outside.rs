//! Resources whose work runs under another daemon on the node, such as a libvirt virtual machine or
//! a Docker container. That work is not a process below the guard, so it may continue after the
//! lease has ended, and the end of all processes below the guard does not prove that it has
//! stopped.
//!
//! Some agents and programs are known to work this way; for others, an administrator sets the
//! property [`NAME`]. Only the core reads that property. Resource monitors never receive it, so
//! agents and plug-ins need not know about it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::split_words;
use crate::built_in::virtual_machine;
use crate::hold;
use crate::schema::{AGENT_PREFIX, PropertySchema, TypeSchema, ValueKind, common};

/// `true`: another daemon does its work; `false`: no, whatever the type or the command looks like.
pub const NAME: &str = "runs_outside";

/// The properties that resources of all types have, and that only the core reads.
pub const SCHEMA: &[PropertySchema] = &[
    common(
        NAME,
        ValueKind::Boolean,
        None,
        "Whether another daemon does its work, as with virtual machines and containers, so that it \
         may outlive the lease. Its group then leaves a lost node only on proof. For some types \
         this is known.",
    ),
    common(
        hold::PROPERTY,
        ValueKind::Boolean,
        None,
        "Whether freezing its processes silences it, so that it is held instead of stopped while \
         its node has no lease. By default its type decides.",
    ),
];

/// What its end can be told by.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Outside {
    /// Its type has a command that ends the work. The guard gives it, and says that nothing runs only
    /// after that.
    Stopped,
    /// Only a client of the daemon runs below the guard. That its end is that of the work is a guess.
    Unseen,
}

/// OCF agents, whoever provides them, that have another daemon do the work.
const AGENTS: [&str; 11] = [
    "VirtualDomain",
    "Xen",
    "ManageVE",
    "vmware",
    "lxc",
    "rkt",
    "docker",
    "docker-compose",
    "podman",
    "podman-etcd",
    "NovaCompute",
];

/// OCF agents, whoever provides them, that have the kernel write to storage until their `stop` has ended.
const KERNEL_WRITERS: [&str; 17] = [
    "EvmsSCC",
    "Filesystem",
    "LVM",
    "LVM-activate",
    "ManageRAID",
    "Raid1",
    "ZFS",
    "drbd",
    "exportfs",
    "iSCSILogicalUnit",
    "iSCSITarget",
    "mdraid",
    "nfsserver",
    "nvmet-namespace",
    "nvmet-port",
    "nvmet-subsystem",
    "vdo-vol",
];

/// Programs that only ask a daemon for the work, and what to use instead of a generic application.
/// Nodes of all releases must judge a resource alike, so this list does not grow: the sentry finds
/// other clients, and sets the property.
pub const CLIENTS: [(&str, &str); 14] = [
    ("docker", "type 'ocf:heartbeat:docker'"),
    ("docker-compose", "type 'ocf:heartbeat:docker-compose'"),
    ("podman-remote", "type 'ocf:heartbeat:podman'"),
    ("nerdctl", "an OCF agent or a script that also stops it"),
    ("ctr", "an OCF agent or a script that also stops it"),
    ("crictl", "an OCF agent or a script that also stops it"),
    ("systemctl", "type 'generic-service' with the unit"),
    ("systemd-run", "the program itself as the command, without systemd-run"),
    ("machinectl", "an OCF agent or a script that also stops it"),
    ("virsh", "type 'virtual-machine' or 'ocf:heartbeat:VirtualDomain'"),
    ("xl", "type 'ocf:heartbeat:Xen'"),
    ("lxc", "type 'ocf:heartbeat:lxc'"),
    ("lxc-start", "type 'ocf:heartbeat:lxc'"),
    ("incus", "an OCF agent or a script that also stops it"),
];

/// Options of podman by which a daemon does the work instead of podman itself.
const REMOTE: [&str; 5] = ["--remote", "-r", "--url", "--connection", "-c"];

/// The properties as everybody but the core knows them.
#[must_use]
pub fn without(properties: &BTreeMap<String, String>) -> Cow<'_, BTreeMap<String, String>> {
    let mut properties = Cow::Borrowed(properties);
    for name in [NAME, hold::PROPERTY] {
        if properties.contains_key(name) {
            properties.to_mut().remove(name);
        }
    }
    properties
}

/// Whether another daemon does the work of a resource of the type `kind`, and how its end can be told.
#[must_use]
pub fn of(
    kind: &str,
    schema: Option<&TypeSchema>,
    properties: &BTreeMap<String, String>,
) -> Option<Outside> {
    // The guard runs the action `stop` of agents, also when their monitor is dead.
    let stops = kind.starts_with(AGENT_PREFIX) || schema.is_some_and(|s| s.traits.stops_outside);
    let how = if stops { Outside::Stopped } else { Outside::Unseen };
    match properties.get(NAME).map(String::as_str) {
        Some("false") => None,
        Some("true") => Some(how),
        _ if is_known(kind) || schema.is_some_and(|s| s.traits.runs_outside) => Some(how),
        _ if schema?.traits.migrates => {
            virtual_machine::has_shared_storage(properties).then_some(how)
        }
        _ => client(schema?.command(properties)?).map(|_| Outside::Unseen),
    }
}

/// Whether a type is one of [`AGENTS`].
fn is_known(kind: &str) -> bool {
    agent_name(kind).is_some_and(|name| AGENTS.contains(&name))
}

fn agent_name(kind: &str) -> Option<&str> {
    kind.strip_prefix(AGENT_PREFIX)?.split(':').nth(1)
}

/// Whether a resource is known to write although all its processes were killed.
#[must_use]
pub fn writes_in_kernel(kind: &str, properties: &BTreeMap<String, String>) -> bool {
    let has = |name: &str, word: &str| {
        properties.get(name).is_some_and(|list| list.split(',').any(|item| item.trim() == word))
    };
    let is_harmless = has("options", "ro") || has("options", "bind") || has("fstype", "tmpfs");
    agent_name(kind).is_some_and(|name| KERNEL_WRITERS.contains(&name)) && !is_harmless
}

/// Whether nothing is known of what a resource does: it is a script, or an agent that no distribution
/// ships. If it leaves no process, only its own program can stop it.
#[must_use]
pub fn is_unknown(kind: &str) -> bool {
    let is_shipped = |rest: &str| rest.starts_with("heartbeat:") || rest.starts_with("pacemaker:");
    let is_foreign = kind.strip_prefix(AGENT_PREFIX).is_some_and(|rest| !is_shipped(rest))
        && !agent_name(kind).is_some_and(|name| KERNEL_WRITERS.contains(&name));
    is_foreign || kind == crate::built_in::generic_script::NAME
}

/// The program of a command line that only asks a daemon for the work, and what to use instead.
#[must_use]
pub fn client(command: &str) -> Option<(&'static str, &'static str)> {
    let words = split_words(command).ok()?;
    let mut words = words.as_slice();
    // What a shell is told to run; one level of it, for more is no slip.
    let inner;
    if let [shell, flag, script, ..] = words
        && ["sh", "bash", "dash"].contains(&base(shell))
        && flag.starts_with('-')
        && flag.ends_with('c')
    {
        inner = script.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        words = inner.strip_prefix(&["exec".to_owned()]).unwrap_or(&inner);
    }
    let (program, arguments) = words.split_first()?;
    let program = base(program);
    if program == "podman" {
        let remote = is_remote_podman(arguments);
        return remote.then_some(("podman --remote", "type 'ocf:heartbeat:podman'"));
    }
    CLIENTS.into_iter().find(|(client, _)| *client == program)
}

/// Whether podman's own options, which precede its command, have a daemon do the work.
pub fn is_remote_podman(arguments: &[impl AsRef<str>]) -> bool {
    let mut options = arguments.iter().map(AsRef::as_ref).take_while(|a| a.starts_with('-'));
    options.any(|option| REMOTE.contains(&option.split('=').next().unwrap_or_default()))
}

fn base(program: &str) -> &str {
    program.rsplit('/').next().unwrap_or(program)
}

#[cfg(test)]
mod tests {
    use wolfpack_types::resource_type::Origin;

    use super::*;
    use crate::built_in as kinds;

    #[test]
    fn clients_of_daemons_are_known_by_their_program() {
        for (command, found) in [
            ("docker run --rm nginx", Some("docker")),
            ("/usr/bin/docker run nginx", Some("docker")),
            ("/bin/sh -c 'exec docker run nginx'", Some("docker")),
            ("podman --remote run nginx", Some("podman --remote")),
            ("podman --url=ssh://x run nginx", Some("podman --remote")),
            ("podman run nginx -r", None),
            ("systemd-run --wait app", Some("systemd-run")),
            ("virsh start guest", Some("virsh")),
            ("/srv/app/serve --backend docker", None),
            ("/srv/dockerd-like", None),
            ("sh -c", None),
            ("'", None),
            ("", None),
        ] {
            let client = client(command).map(|(program, _)| program);
            assert_eq!(client, found, "{command}");
        }
    }

    #[test]
    fn an_administrator_can_say_it_of_any_resource() {
        let agent = |name, properties: &_| of(name, None, properties);
        let marked = |value: &str| BTreeMap::from([(NAME.to_owned(), value.to_owned())]);
        let none = BTreeMap::new();
        assert_eq!(agent("ocf:heartbeat:VirtualDomain", &none), Some(Outside::Stopped));
        assert_eq!(agent("ocf:heartbeat:VirtualDomain", &marked("false")), None);
        assert_eq!(agent("ocf:heartbeat:Dummy", &none), None);
        assert_eq!(agent("ocf:heartbeat:Dummy", &marked("true")), Some(Outside::Stopped));
        assert_eq!(agent("docker", &none), None, "a plug-in of that name is none of them");
        let built_in = |name, properties: &_| of(name, kinds::built_in(name), properties);
        let application = BTreeMap::from([("command".to_owned(), "docker run nginx".to_owned())]);
        assert_eq!(built_in("generic-application", &application), Some(Outside::Unseen));
        assert_eq!(built_in("generic-script", &application), None);
        assert_eq!(built_in("generic-script", &marked("true")), Some(Outside::Stopped));
        assert_eq!(built_in("generic-service", &marked("true")), Some(Outside::Unseen));
        let mut plug_in = kinds::all()[0].clone();
        plug_in.origin = Origin::Library { file: "acme.so".into(), version: String::new() };
        assert_eq!(of("acme", Some(&plug_in), &none), None);
        plug_in.traits.runs_outside = true;
        // Its functions are gone with its monitor.
        assert_eq!(of("acme", Some(&plug_in), &none), Some(Outside::Unseen));
        assert_eq!(of("acme", Some(&plug_in), &marked("false")), None);
    }
}
