//! What the jobs of a replicated database run on one node, and with which environment.

use serde::{Deserialize, Serialize};
use wolfpack_admin::api::ClusterStatus;
use wolfpack_admin::jobs::Order;

use super::Replicated;
use crate::job::{Job, Step};
use crate::machine::Script;

const BACKUP: &str = include_str!("../scripts/backup.sh");
const UPGRADE: &str = include_str!("../scripts/upgrade.sh");

/// A function of those scripts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Task {
    CheckBackup,
    CheckRoom,
    SaveCopy,
    RestoreBackup,
    PutCopyBack,
    CheckUpgrade,
    CreateInstance,
    DiscardInstance,
    Convert,
    SwitchToNew,
    SwitchToOld,
    CheckOld,
    CheckOldData,
    CheckUnwritten,
    KeepOldTimeline,
    UpgradeStanzas,
    Analyze,
}

impl Task {
    pub(super) fn on(self, node: &str, says: impl Into<String>) -> Step {
        Step::run(node, says, Script::Database(self))
    }

    pub(crate) fn text(self) -> String {
        let (script, function) = match self {
            Self::CheckBackup => (BACKUP, "check_backup"),
            Self::CheckRoom => (BACKUP, "check_room"),
            Self::SaveCopy => (BACKUP, "save_copy"),
            Self::RestoreBackup => (BACKUP, "restore_backup"),
            Self::PutCopyBack => (BACKUP, "put_copy_back"),
            Self::CheckUpgrade => (UPGRADE, "check_upgrade"),
            Self::CreateInstance => (UPGRADE, "create_instance"),
            Self::DiscardInstance => (UPGRADE, "discard_instance"),
            Self::Convert => (UPGRADE, "convert"),
            Self::SwitchToNew => (UPGRADE, "switch_to_new"),
            Self::SwitchToOld => (UPGRADE, "switch_to_old"),
            Self::CheckOld => (UPGRADE, "check_old"),
            Self::CheckOldData => (UPGRADE, "check_old_data"),
            Self::CheckUnwritten => (UPGRADE, "check_unwritten"),
            Self::KeepOldTimeline => (UPGRADE, "keep_old_timeline"),
            Self::UpgradeStanzas => (UPGRADE, "upgrade_stanzas"),
            Self::Analyze => (UPGRADE, "analyze"),
        };
        [
            include_str!("../scripts/owner.sh"),
            include_str!("../scripts/database.sh"),
            script,
            function,
        ]
        .concat()
    }

    pub(crate) const fn may_be_killed(self) -> bool {
        matches!(
            self,
            Self::CheckBackup
                | Self::CheckRoom
                | Self::SaveCopy
                | Self::RestoreBackup
                | Self::CheckUpgrade
                | Self::Convert
                | Self::Analyze
        )
    }
}

pub(crate) fn variables(
    job: &Job,
    s: &ClusterStatus,
) -> Result<Vec<(&'static str, String)>, String> {
    let (Order::GroupRestore { group, .. } | Order::GroupUpgrade { group, .. }) = &job.asked.order
    else {
        return Err("the job has no database".into());
    };
    let database = Replicated::find(s, group)?;
    let server = database.properties()?;
    let mut all = vec![
        ("ENGINE", database.resource.properties.get("engine").cloned().unwrap_or_default()),
        ("ACCOUNT", server.account),
        ("PORT", server.port.to_string()),
        ("DATA", server.data.display().to_string()),
        ("CONFIG", server.config.display().to_string()),
        ("BEGAN", job.began_s().to_string()),
    ];
    if let Order::GroupRestore { restore, .. } = &job.asked.order {
        let is_good = database.nodes(|_, r| r.good).contains(&&s.node);
        if is_good {
            all.push(("IS_GOOD", "yes".into()));
        }
        all.extend(restore.command.iter().map(|command| ("COMMAND", command.expose().into())));
        all.extend(restore.stanza.clone().map(|stanza| ("STANZA", stanza)));
        // pgBackRest knows neither the letter between date and time, nor that for UTC.
        let plain = |time: &String| time.replacen('T', " ", 1).replace('Z', "+00");
        all.extend(restore.time.iter().map(|time| ("TIME", plain(time))));
    }
    if let Some(conversion) = &job.conversion {
        all.extend(conversion.variables(&database, &s.node)?);
    }
    Ok(all)
}
