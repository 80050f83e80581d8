//! `wolfpack role`: shows the role files of this machine, and orders the jobs that use them.

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use serde_json::json;
use wolfpack_admin::jobs::{ExistingData, NewPart, NewRole, Order, Removal, RoleChange, Storage};
use wolfpack_admin::mirror::asked::NewCopy;
use wolfpack_client::ClientError;
use wolfpack_jobs::role::file;
use wolfpack_jobs::stored;
use wolfpack_kinds::domain::Domain;

use crate::commands::disk::create::{bytes, place};
use crate::commands::job;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::table::{Table, clean};
use crate::session::Session;
use crate::setup::{is_attended, wanted};
use crate::{flags, text_file};

const EXAMPLES: &str = "\
Examples:
  wolfpack role create postgresql shop --address 10.0.0.50/24 --mirror 100G --on a:vg0,b:vg0
  wolfpack role create service app --address 10.0.0.51/24 --set unit=app
  wolfpack role create nginx wiki --address 10.0.0.52/24 --disk data --with php-fpm,mariadb";

#[derive(Subcommand, Debug)]
pub(crate) enum Role {
    /// List the roles, and the groups that were made from them
    List,
    /// Show a role's packages, data and parameters
    Show {
        /// Its name, or the path of a role file to check
        role: String,
    },
    /// Check and prepare all nodes, move the application's data in, and start it in a new group
    Create(Box<Create>),
    /// Move a further application into a group, on the same disk and address
    Add(Box<Add>),
    /// Change the parameters, address or nodes of a group's roles; shows the difference first
    Set(Box<Set>),
    /// Rehearse a failover of any group now, and show what each possible owner has proved
    Check {
        group: String,
        /// Prepare the nodes that are not prepared, such as a reinstalled one, and bring an old role up to date
        #[arg(long)]
        repair: bool,
    },
    /// Delete a group that was made from a role; its data stays on its disk, and --to also gives it to a node
    #[command(group(ArgGroup::new("sure").required(true).multiple(true)))]
    Remove {
        group: String,
        /// Make this node a plain server again, with the newest data
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// Leave the group's address on that node, in a group that has nothing else
        #[arg(long, requires = "to", conflicts_with = "part")]
        keep_address: bool,
        /// Remove only this part, which was added to the group
        #[arg(long, value_name = "NAME")]
        part: Option<String>,
        /// Confirm that the application stops
        #[arg(long, group = "sure")]
        yes: bool,
        /// Only show the plan
        #[arg(long, group = "sure")]
        dry_run: bool,
    },
}

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Create {
    /// As 'wolfpack role list' names it
    role: String,
    /// Name of the new group
    group: String,
    /// A free address for its clients, or 'none' if they use the nodes' own
    #[arg(long, value_name = "IP/PREFIX")]
    address: Option<String>,
    /// A port that answers an external load balancer only on the owner
    #[arg(long, value_name = "PORT")]
    probe_port: Option<u16>,
    /// Of a virtual machine: its name in libvirt, or a file with its definition; default: the group's name
    #[arg(long, value_name = "NAME|FILE")]
    domain: Option<PathBuf>,
    /// The network of that address; default: the one whose subnet has it
    #[arg(long)]
    network: Option<String>,
    /// The possible owners, unless the disk is a mirror; default: all nodes
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', conflicts_with = "mirror")]
    nodes: Vec<String>,
    #[command(flatten)]
    moving: Moving,
    /// Ask no question before the outage (the default without a terminal)
    #[arg(long, short)]
    yes: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Add {
    group: String,
    /// As 'wolfpack role list' names it, or a unit such as shop.service or backup.timer
    role: String,
    /// Name of this part of the group; default: that of the role or unit
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    moving: Moving,
}

#[derive(Args, Debug)]
pub(crate) struct Set {
    group: String,
    /// The new address; parameters that name the old one follow
    #[arg(long, value_name = "IP/PREFIX")]
    address: Option<String>,
    /// The network of that address
    #[arg(long)]
    network: Option<String>,
    /// All possible owners; new ones are prepared, and the others released
    #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
    nodes: Vec<String>,
    #[command(flatten)]
    moving: Moving,
    /// Make the change, which may restart the application
    #[arg(long)]
    yes: bool,
}

// The options of all commands that may move an application in.
#[derive(Args, Debug)]
struct Moving {
    /// Keep the data on a new mirrored disk of this size
    #[arg(long, value_name = "SIZE", value_parser = bytes, requires = "on", conflicts_with = "disk")]
    mirror: Option<u64>,
    /// The two copies of that mirror, as for 'wolfpack disk mirror'
    #[arg(long, value_name = "NODE:VOLUME,NODE:VOLUME", value_delimiter = ',', value_parser = place, requires = "mirror")]
    on: Vec<NewCopy>,
    /// Keep the data on this disk or mirror of the cluster
    #[arg(long, value_name = "NAME")]
    disk: Option<String>,
    /// Make a file system on that disk if it is blank
    #[arg(long, requires = "disk")]
    format: bool,
    /// If the disk has data of this role already
    #[arg(long, value_enum, value_name = "WHAT")]
    existing_data: Option<Existing>,
    /// The node whose data and configuration move in; default: this one, or the group's owner
    #[arg(long, value_name = "NODE")]
    from: Option<String>,
    /// Further roles, services and timers that move in as parts of the group
    #[arg(long, value_name = "ROLE|UNIT,...", value_delimiter = ',')]
    with: Vec<String>,
    /// Leave a neighbour outside the group, as a refusal names it; may be repeated
    #[arg(long, value_name = "NAME")]
    ignore: Vec<String>,
    /// A parameter of the role, or PART.KEY of a part; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = flags::property)]
    set: Vec<(String, String)>,
    /// Only check the nodes, and show the plan
    #[arg(long)]
    dry_run: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Existing {
    /// Use it, and copy nothing
    Keep,
    /// Rename it, and copy the node's data; the disk of a virtual machine is overwritten
    Replace,
}

/// Carries out the command.
pub(crate) fn run(session: &Session, output: &mut Output, command: &Role) -> Result<(), Failure> {
    let (order, dry_run) = match command {
        Role::List => return list(session, output),
        Role::Show { role } => return show(output, role),
        Role::Create(create)
            if is_attended() && !create.yes && !create.moving.dry_run && !output.is_json() =>
        {
            let order = Order::RoleCreate(create.order()?);
            job::start(session, output, order.clone(), true)?;
            if !wanted("Carry this plan out? The application is stopped for a moment.") {
                return Err(Failure::new(Exit::Usage, "nothing was done", ""));
            }
            (order, false)
        }
        Role::Create(create) => (Order::RoleCreate(create.order()?), create.moving.dry_run),
        Role::Add(add) => (add.order()?, add.moving.dry_run),
        Role::Set(set) if !set.yes && !set.moving.dry_run => {
            job::start(session, output, set.order()?, true)?;
            return Err(Failure::new(Exit::Usage, "the change is not confirmed", "add --yes"));
        }
        Role::Set(set) => (set.order()?, set.moving.dry_run),
        Role::Check { group, repair } => {
            (Order::RoleCheck { group: group.clone(), repair: *repair }, false)
        }
        Role::Remove { group, to, part, keep_address, dry_run, .. } => (
            Order::RoleRemove(Removal {
                group: group.clone(),
                to: to.clone(),
                part: part.clone(),
                keep_address: *keep_address,
            }),
            *dry_run,
        ),
    };
    job::start(session, output, order, dry_run)
}

impl Moving {
    fn order(&self) -> Result<NewRole, Failure> {
        let set = flags::properties(&self.set).map_err(|e| Failure::new(Exit::Usage, e, ""))?;
        let mirror = self.mirror.map(|bytes| Storage::Mirror { bytes, on: self.on.clone() });
        let disk = self.disk.clone().map(|name| Storage::Disk { name, format: self.format });
        Ok(NewRole {
            storage: mirror.or(disk),
            existing_data: self.existing_data.map(|existing| match existing {
                Existing::Keep => ExistingData::Keep,
                Existing::Replace => ExistingData::Replace,
            }),
            from: self.from.clone(),
            parameters: set.into_iter().map(|(name, value)| (name, value.into())).collect(),
            with: self.with.clone(),
            ignore: self.ignore.clone(),
            ..NewRole::default()
        })
    }
}

impl Create {
    fn order(&self) -> Result<NewRole, Failure> {
        let mut order = self.moving.order()?;
        let name =
            self.domain.as_ref().filter(|given| !given.is_file()).and_then(|given| given.to_str());
        if let Some(name) =
            name.filter(|name| !name.contains('/') && !name.to_lowercase().ends_with(".xml"))
        {
            order.parameters.insert("domain".into(), name.into());
        } else if let Some(file) = &self.domain {
            let text = text_file::read(file)?;
            Domain::check_form(&text).map_err(|why| {
                Failure::new(Exit::Invalid, format!("{}: {}", file.display(), clean(&why)), "")
            })?;
            order.parameters.insert("domain".into(), text.into());
        }
        order
            .parameters
            .extend(self.probe_port.map(|port| ("probe_port".into(), port.to_string().into())));
        Ok(NewRole {
            role: self.role.clone(),
            group: self.group.clone(),
            address: self.address.clone().unwrap_or_default(),
            network: self.network.clone(),
            nodes: self.nodes.clone(),
            ..order
        })
    }
}

impl Add {
    fn order(&self) -> Result<Order, Failure> {
        let NewRole { storage, existing_data, from, parameters, with, ignore, .. } =
            self.moving.order()?;
        let role = self.role.clone();
        let name = self.name.clone();
        Ok(Order::RoleAdd {
            group: self.group.clone(),
            part: NewPart { role, name, storage, existing_data, from, parameters, with, ignore },
        })
    }
}

impl Set {
    fn order(&self) -> Result<Order, Failure> {
        let NewRole { storage, existing_data, from, parameters, with, ignore, .. } =
            self.moving.order()?;
        let address = self.address.clone();
        let network = self.network.clone();
        let nodes = self.nodes.clone();
        Ok(Order::RoleSet {
            group: self.group.clone(),
            change: RoleChange {
                address,
                network,
                nodes,
                storage,
                existing_data,
                from,
                parameters,
                with,
                ignore,
            },
        })
    }
}

fn list(session: &Session, output: &mut Output) -> Result<(), Failure> {
    // The files can be listed without a cluster, and by every user.
    let service = session.service();
    let known = match stored::roles(&service).and_then(|roles| Ok((roles, service.summary()?))) {
        Err(e @ ClientError::Unreadable(_)) => return Err(e.into()),
        read => read.ok(),
    };
    let mut table = Table::new(&["ROLE", "GROUPS", "ABOUT"]);
    let mut all = Vec::new();
    for (name, path) in file::all() {
        let groups: Option<Vec<&str>> = known.as_ref().map(|(roles, s)| {
            let own = roles.iter().filter(|role| role.role == name);
            own.map(|role| role.group_name(s).as_str()).collect()
        });
        let about = file::read(&path).map_or_else(|why| why, |file| file.about);
        let shown = known.as_ref().map_or_else(
            || "unknown".into(),
            |(roles, s)| {
                let parts = roles.iter().flat_map(|role| {
                    role.parts
                        .iter()
                        .filter(|part| part.role == name)
                        .map(|part| format!("{} (part {})", role.group_name(s), part.part))
                });
                let all = Vec::from_iter(
                    groups.iter().flatten().map(|&group| group.to_owned()).chain(parts),
                );
                if all.is_empty() { "-".into() } else { all.join(",") }
            },
        );
        table.row(&[&name, &shown, &about]);
        all.push(json!({ "name": name, "file": path.to_string_lossy(), "about": about, "groups": groups }));
    }
    let text =
        if all.is_empty() { "this machine has no role files".into() } else { table.render(0) };
    let made = known.iter().flat_map(|(roles, s)| roles.iter().map(|role| {
        let parts = role.parts.iter().map(|part| json!({ "name": part.part, "role": part.role, "values": part.values }));
        json!({ "group": role.group_name(s), "nodes": role.nodes, "values": role.values, "parts": Vec::from_iter(parts) })
    }));
    output.local(&json!({ "reply": "roles", "roles": all, "made": Vec::from_iter(made) }), &text)
}

fn show(output: &mut Output, role: &str) -> Result<(), Failure> {
    let is_path = role.contains('/') || role.ends_with(".toml");
    let file = if is_path { file::read(Path::new(role)) } else { file::find(role) };
    let file = file.map_err(|why| Failure::new(Exit::Invalid, clean(&why), ""))?;
    let packages = Vec::from_iter(file.packages.iter().map(|t| t.get_ref().as_str()));
    let data = file.moving();
    let path = file.path.to_string_lossy();
    let changes = file.changes.as_ref().map_or("", |text| text.get_ref());
    let fields = [
        ("file", &*path),
        ("packages", &packages.join(" ")),
        ("data", &data.join(", ")),
        ("changes", changes),
    ];
    let mut text = clean(&file.about) + "\n";
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        text += &format!("  {name:<10}{}\n", clean(value));
    }
    let mut table = Table::new(&["PARAMETER", "DEFAULT", "MEANING"]);
    let mut parameters = Vec::new();
    for (name, parameter) in &file.parameter {
        let name = name.get_ref();
        let default = parameter.default.as_ref().map(|text| text.get_ref().as_str());
        let file::Parameter { about, detected, .. } = parameter;
        let shown = if *detected { "(detected)" } else { default.unwrap_or("(required)") };
        table.row(&[name, shown, about]);
        parameters.push(
            json!({ "name": name, "default": default, "detected": detected, "about": about }),
        );
    }
    if !parameters.is_empty() {
        text += &format!("\n{}", table.render(0));
    }
    let value = json!({
        "reply": "role",
        "file": path,
        "about": file.about,
        "packages": packages,
        "data": data,
        "changes": changes,
        "parameters": parameters,
    });
    output.local(&value, &text)
}
