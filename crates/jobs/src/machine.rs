//! What a job does to this machine: its scripts, and the files of a role.

mod environment;

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use wolfpack_admin::api::ClusterStatus;
use wolfpack_admin::jobs::{Order, Reboot};
use wolfpack_host::{boottime, replace_file};
use wolfpack_insight::clock;

use crate::job::{Facts, Job};
use crate::replicas::task::Task;
use crate::role::Instance;

/// Keeps the files of roles that differed from their record when a job replaced them.
const EDITED: &str = "/var/backups/wolfpack";
/// Files in these may have passwords, and only root needs them.
const PRIVATE: [&str; 2] = ["/etc/cron.d", "/etc/wolfpack"];
const UNITS: &str = "/etc/systemd/system";
const REMARKS_MAX: usize = 12;

/// The files of `scripts/`, which say what they do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Script {
    Inspect,
    Format,
    Copy,
    Prepare,
    Stop,
    FinishCopy,
    /// Only stored jobs of earlier releases have it.
    CopyImage,
    Restore,
    Release,
    Download,
    Update,
    /// Writes the role's files, and puts changed parameters in force.
    Install,
    Database(Task),
    Role(Chore),
    Guest(GuestTask),
    Leave,
    /// These two need functional level 6.
    Drain,
    AwaitLeave,
}

/// The tasks of `wolfpack-guests job`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum GuestTask {
    Describe,
    Copy,
    Stop,
    CheckOut,
    CopyOut,
    GiveBack,
}

/// The functions of `scripts/role.sh`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Chore {
    SetAside,
    /// The same on the node whose data was copied.
    SetOriginalAside,
    PutBack,
    CopyBack,
    DiscardCopy,
    /// Undoes [`Script::Install`].
    InstallFormer,
    Confirm,
    CopyOut,
    FinishCopyOut,
    DiscardCopyOut,
    Adopt,
    /// Has this node's outdated data stay aside after the role's end.
    Abandon,
    StartPlain,
    Versions,
    Convert,
    /// These two need functional level 6.
    NoteLogins,
    TryLogins,
}

impl Chore {
    const fn function(self) -> &'static str {
        match self {
            Self::SetAside => "own_copy set-aside",
            Self::SetOriginalAside => "set_original_aside",
            Self::PutBack => "own_copy put-back",
            Self::CopyBack => "copy_back",
            Self::DiscardCopy => "discard_copy",
            Self::InstallFormer => "put_in_force",
            Self::Confirm => "confirm",
            Self::CopyOut => "copy_out",
            Self::FinishCopyOut => "finish_copy_out",
            Self::DiscardCopyOut => "discard_copy_out",
            Self::Adopt => "own_copy adopt",
            Self::Abandon => "own_copy abandon",
            Self::StartPlain => "start_plain",
            Self::Versions => "inspect versions",
            Self::Convert => "convert",
            Self::NoteLogins => "note_logins",
            Self::TryLogins => "try_logins",
        }
    }
}

impl Script {
    pub(crate) fn text(self, job: &Job) -> String {
        let own = match self {
            Self::Inspect if job.detection.is_some() => "inspect parameters",
            Self::Inspect => "inspect_node",
            Self::Format => include_str!("scripts/format.sh"),
            Self::Copy => include_str!("scripts/copy.sh"),
            Self::Prepare => include_str!("scripts/prepare.sh"),
            Self::Stop => "stop_units",
            Self::FinishCopy => include_str!("scripts/finish-copy.sh"),
            Self::CopyImage => include_str!("scripts/copy-image.sh"),
            Self::Restore => include_str!("scripts/restore.sh"),
            Self::Release => "release_node",
            Self::Download => include_str!("scripts/download.sh"),
            Self::Update => include_str!("scripts/update.sh"),
            Self::Install => "put_in_force",
            Self::Drain => r#"wolfpack node drain --wait=3600 -- "$WOLFPACK_NODE""#,
            Self::Leave => {
                "systemd-run --quiet --collect --unit wolfpack-leave wolfpack node leave --yes"
            }
            Self::AwaitLeave => r#""$WOLFPACK_JOBS" departure await"#,
            Self::Database(task) => &task.text(),
            Self::Guest(task) => &format!("guest_task {}", serde_json::json!(task)),
            Self::Role(chore) => &[include_str!("scripts/role.sh"), chore.function()].concat(),
        };
        [include_str!("scripts/common.sh"), own].concat()
    }

    pub(crate) const fn prints_facts(self) -> bool {
        matches!(
            self,
            Self::Inspect | Self::Role(Chore::Versions) | Self::Guest(GuestTask::Describe)
        )
    }

    /// What it works on: all of the job's role, or what enters or leaves the group on this node.
    fn scope(self, job: &Job, node: &String) -> Option<Instance> {
        let role = job.role.as_ref()?;
        let former = job.former.as_ref();
        let is_here = |role: &&Instance| role.nodes.contains(node);
        Some(match self {
            Self::Install => role.whole(),
            Self::Role(Chore::InstallFormer) => former?.whole(),
            Self::Release
            | Self::Role(
                Chore::CopyOut
                | Chore::FinishCopyOut
                | Chore::DiscardCopyOut
                | Chore::Adopt
                | Chore::Abandon
                | Chore::StartPlain,
            ) => former
                .map_or_else(|| role.whole(), |former| former.beyond(Some(role).filter(is_here))),
            _ => role.beyond(former.filter(is_here)),
        })
    }

    /// Whether a job that is cancelled may end it halfway.
    pub(crate) const fn may_be_killed(self) -> bool {
        match self {
            Self::Inspect
            | Self::Copy
            | Self::FinishCopy
            | Self::CopyImage
            | Self::Download
            | Self::Drain
            | Self::Guest(GuestTask::Describe | GuestTask::Copy | GuestTask::Stop)
            | Self::Role(Chore::CopyOut) => true,
            Self::Database(task) => task.may_be_killed(),
            _ => false,
        }
    }
}

/// Stands for `/`.
fn kept_files(job: &Job) -> String {
    format!("{EDITED}/{}", job.began_s())
}

pub(crate) fn boot() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

/// Whether the present step of this node has begun in a former boot.
pub(crate) fn has_rebooted(job: &Job) -> bool {
    job.begun.as_ref().is_some_and(|begun| *begun != boot())
}

/// What puts an update into force, if anything is needed.
pub(crate) fn restart_command(job: &Job) -> Option<&'static str> {
    let Order::NodeUpdate(order) = &job.asked.order else { return None };
    let reboot = match order.reboot {
        Reboot::IfNeeded => Path::new("/run/reboot-required").exists() || has_new_kernel(),
        other => other == Reboot::Always,
    };
    if reboot {
        return Some("systemctl reboot");
    }
    // This program is of the same package as the service, and restarts with it.
    wolfpack_host::deleted_program(std::process::id())
        .map(|_| "systemctl restart --no-block wolfpack-guard")
}

fn has_new_kernel() -> bool {
    let booted_s = (clock::now_us() / 1_000_000).saturating_sub(boottime().0 / 1_000_000_000);
    let files = fs::read_dir("/boot").into_iter().flatten().flatten();
    let mut kernels = files.filter(|file| file.file_name().to_string_lossy().starts_with("vmlinu"));
    kernels.any(|file| file.metadata().is_ok_and(|about| about.ctime().unsigned_abs() > booted_s))
}

/// Writes or removes the role's files if the script needs that, and returns its environment.
pub(crate) fn set_up(
    script: Script,
    job: &Job,
    s: &ClusterStatus,
    roles: &[Instance],
) -> Result<BTreeMap<String, String>, String> {
    let scope = script.scope(job, &s.node);
    let is_inherited = script == Script::Release
        && job.hands_over_to(&s.node)
        && scope.as_ref().is_some_and(Instance::leaves_by_its_files);
    for (path, content) in scope.iter().flat_map(|role| &role.files) {
        change_file(script, job, path, content, is_inherited)
            .map_err(|e| format!("{path}: {e}"))?;
    }
    environment::of(script, job, s, roles, scope)
}

/// `is_inherited`: the file is kept even if nobody has edited it.
fn change_file(
    script: Script,
    job: &Job,
    name: &str,
    content: &str,
    is_inherited: bool,
) -> io::Result<()> {
    let path = Path::new(name);
    let writes =
        matches!(script, Script::Prepare | Script::Install | Script::Role(Chore::InstallFormer));
    if !writes && !matches!(script, Script::Restore | Script::Release) {
        return Ok(());
    }
    let found = match fs::read(name) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => None,
        read => Some(read?),
    };
    let is_private = PRIVATE.iter().any(|top| path.starts_with(top));
    // An earlier release has let everybody read it.
    if writes && is_private && found.is_some() {
        fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    }
    let recorded = Vec::from_iter(
        job.role
            .iter()
            .chain(&job.former)
            .flat_map(Instance::members)
            .filter_map(|role| role.files.get(name)),
    );
    // An administrator's edit stays unless the role changes that file.
    if writes && found.is_some() && matches!(recorded[..], [new, old] if new == old) {
        return Ok(());
    }
    if let Some(edited) = &found
        && (is_inherited || recorded.iter().all(|text| text.as_bytes() != edited))
    {
        let kept = PathBuf::from(kept_files(job) + name);
        fs::create_dir_all(kept.with_file_name(""))?;
        replace_file(&kept, edited, 0o600)?;
    }
    if !writes {
        found.map_or(Ok(()), |_| fs::remove_file(path))?;
        // A directory that still has other drop-ins stays.
        if let Some(drop_ins) = path.parent().filter(|dir| dir.parent() == Some(UNITS.as_ref())) {
            let _ = fs::remove_dir(drop_ins);
        }
        return Ok(());
    }
    fs::create_dir_all(path.with_file_name(""))?;
    replace_file(path, content.as_bytes(), if is_private { 0o600 } else { 0o644 })
}

/// What a script has printed, and which of the role's files this machine has.
pub(crate) fn facts(role: Option<&Instance>, output: &str) -> Facts {
    let printed = output.lines().filter_map(|line| line.strip_prefix("fact ")?.split_once('='));
    let all = role.into_iter().flat_map(Instance::members).flat_map(|role| &role.files);
    let files = all.filter(|(path, _)| Path::new(path).symlink_metadata().is_ok()).map(
        |(path, content)| {
            let is_same = fs::read(path).is_ok_and(|found| found == content.as_bytes());
            (format!("file {path}"), if is_same { "present" } else { "other" }.into())
        },
    );
    printed.map(|(name, value)| (name.into(), value.into())).chain(files).collect()
}

/// What a script has to tell the administrator.
pub(crate) fn remarks(output: &str) -> impl Iterator<Item = &str> {
    output.lines().filter_map(|line| line.strip_prefix("remark: ")).take(REMARKS_MAX)
}
