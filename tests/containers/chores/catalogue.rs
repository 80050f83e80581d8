//! What a seed draws from. Histories and chores are functions of `chores.sh` and `dba.sh`.

/// What a server has been through before the cluster is made.
pub(crate) const HISTORIES: [&str; 8] = [
    "has_a_firewall",
    "has_a_failed_unit",
    "has_a_second_database",
    "has_other_user_numbers",
    "has_another_time_zone",
    "has_a_second_address",
    "has_old_files",
    "starts_the_worker_with_su",
];

/// What makes the proxy's standby unfit.
pub(crate) const DRIFTS: [&str; 4] = [
    "close_the_proxys_port",
    "take_the_proxys_port",
    "remove_the_proxys_directory",
    "rename_the_proxys_user",
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    PowerCut,
    Reboot,
    /// The node reaches neither the other one nor the witness, but still its clients.
    Partition,
    AllCablesPulled,
    PrivateCablePulled,
    WitnessPowerCut,
}

pub(crate) const FAULTS: &[Fault] = &[
    Fault::PowerCut,
    Fault::Reboot,
    Fault::Partition,
    Fault::AllCablesPulled,
    Fault::PrivateCablePulled,
    Fault::WitnessPowerCut,
];

/// What a chore needs while a fault lasts.
#[derive(Clone, Copy, Debug)]
enum Needs {
    Power,
    /// Its node is a member.
    Quorum,
    /// The cluster could lose any machine.
    Everybody,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Chore {
    pub(crate) name: &'static str,
    needs: Needs,
}

const fn chore(name: &'static str, needs: Needs) -> Chore {
    Chore { name, needs }
}

const CHORES: &[Chore] = &[
    chore("restart_units", Needs::Power),
    chore("reload_units", Needs::Power),
    chore("stop_units", Needs::Power),
    chore("upgrade_worker", Needs::Power),
    chore("thaw_units", Needs::Power),
    chore("enable_units", Needs::Power),
    chore("kill_units", Needs::Power),
    chore("kill_and_start_worker", Needs::Power),
    chore("start_worker_by_timer", Needs::Power),
    chore("edit_proxy", Needs::Quorum),
    chore("mistype_proxy", Needs::Quorum),
    chore("mistype_database", Needs::Quorum),
    chore("mistype_wolfpack", Needs::Power),
    chore("dump_and_restore", Needs::Quorum),
    chore("back_up_files", Needs::Power),
    chore("back_up_cluster", Needs::Quorum),
    chore("rotate_logs", Needs::Power),
    chore("reexecute_systemd", Needs::Power),
    chore("reload_firewall", Needs::Power),
    chore("reload_network", Needs::Quorum),
    chore("nearly_fill_disk", Needs::Power),
    chore("move_groups", Needs::Everybody),
    chore("upgrade_wolfpack", Needs::Everybody),
];

/// Further ones of a site with Docker and libvirt.
const OF_FULL_SITES: &[Chore] = &[
    chore("restart_container", Needs::Power),
    chore("unpause_container", Needs::Power),
    chore("restart_container_unit", Needs::Power),
    chore("restart_docker", Needs::Power),
    chore("start_guest", Needs::Power),
    chore("resume_guest", Needs::Power),
    chore("restart_libvirt", Needs::Power),
    chore("narrow_container_owners", Needs::Everybody),
];

/// Those of a site whose database has an archive.
const OF_A_DBA: &[Chore] = &[
    chore("restart_units", Needs::Power),
    chore("nearly_fill_disk", Needs::Power),
    chore("try_pg_ctlcluster", Needs::Power),
    chore("mistype_database", Needs::Quorum),
    chore("mistype_logins", Needs::Quorum),
    chore("dump_and_restore", Needs::Quorum),
    chore("back_up_database", Needs::Quorum),
    chore("change_settings", Needs::Quorum),
    chore("mistype_settings", Needs::Quorum),
    chore("rewrite_tables", Needs::Quorum),
    chore("end_sessions", Needs::Power),
    chore("move_groups", Needs::Everybody),
    chore("change_limits", Needs::Everybody),
    chore("rebuild_standby", Needs::Everybody),
    chore("kill_backend", Needs::Everybody),
    chore("move_strictly", Needs::Everybody),
    chore("move_with_a_slow_archive", Needs::Everybody),
];

pub(crate) fn chores(is_full: bool, has_archive: bool) -> Vec<Chore> {
    [if has_archive { OF_A_DBA } else { CHORES }, if is_full { OF_FULL_SITES } else { &[] }]
        .concat()
}

impl Chore {
    /// Whether the chore is done while this fault lasts. `is_victim`: on the node that has the fault.
    pub(crate) fn goes_with(self, fault: Fault, is_victim: bool) -> bool {
        match (self.needs, fault) {
            (Needs::Everybody, _) => false,
            (_, Fault::PowerCut | Fault::Reboot) => !is_victim,
            (Needs::Quorum, Fault::Partition | Fault::AllCablesPulled) => !is_victim,
            _ => true,
        }
    }
}
