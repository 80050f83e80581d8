//! Brings roles that earlier releases have stored up to today's files and scripts.

use wolfpack_admin::api::ClusterStatus;
use wolfpack_kinds::health::after_alive;

use super::difference::Difference;
use super::expand::START_GUARD;
use super::file::RoleFile;
use super::text::substitute;
use super::{Instance, disk};

/// A role of 0.2.0 with the files and scripts of today. Its resources stay, because it is not restarted.
pub(super) fn renewed(s: &ClusterStatus, role: &Instance) -> Option<(Instance, bool)> {
    if role.later.is_some() || role.is_guest {
        return None;
    }
    let new = role.again(&role.address(), disk::present(s, role), [].into()).ok()?;
    let is_same = (&new.data, &new.units) == (&role.data, &role.units)
        && role.files.keys().all(|path| new.files.contains_key(path));
    let needs_restart = !Difference::between(s, role, &new).forward.is_empty();
    is_same.then(|| {
        (
            Instance {
                requests: role.requests.clone(),
                mount_options: role.mount_options.clone(),
                ..new
            },
            needs_restart,
        )
    })
}

/// A role of 0.3.0 with today's start guards, and with the drop-ins that it lacks. Nothing else changes.
pub(super) fn with_todays_drop_ins(s: &ClusterStatus, role: &Instance) -> Option<Instance> {
    let renew = |part: &Instance| {
        let today = part.again(&role.address(), disk::present(s, role), [].into());
        let mut part = part.clone();
        for (path, text) in today.map(|today| today.files).unwrap_or_default() {
            let is_guard = path.ends_with(START_GUARD);
            let is_drop_in = path.starts_with("/etc/systemd/system/") && path.contains(".d/");
            if is_guard || is_drop_in && !part.files.contains_key(&path) {
                part.files.insert(path, text);
            }
        }
        part
    };
    let new = Instance { parts: role.parts.iter().map(renew).collect(), ..renew(role) };
    let may_change = role.later.is_some() && !role.is_guest;
    (may_change && new.whole().files != role.whole().files).then_some(new)
}

impl Instance {
    /// Whether a parameter has the default check of 0.2.0, which was today's without `alive:`.
    pub(super) fn is_former_default(&self, file: &RoleFile, name: &str, value: &str) -> bool {
        let default = file.parameter.get(name).and_then(|parameter| parameter.default.as_ref());
        let Some(strict) = default.and_then(|text| after_alive(text.get_ref())) else {
            return false;
        };
        self.later.is_none() && substitute(strict, &self.values).is_ok_and(|text| text == value)
    }

    /// Takes today's `prepare` and `leave` where those edit as the owner: 0.3.0 has stored some that
    /// write as root through the application's links. Replicated databases and containers always get
    /// today's `leave`, because that of 0.4.0 drops settings, and starts no container.
    pub(crate) fn renew_scripts(&mut self) {
        self.parts.iter_mut().for_each(Self::renew_scripts);
        let Ok(file) = super::file::find(&self.role) else { return };
        if let Some(later) = &mut self.later
            && (!self.replicated.is_empty() || file.script.later().leave.contains("WOLFPACK_KEPT"))
        {
            later.leave = file.script.later().leave;
        }
        let stored = self.later.as_mut().map(|later| (&mut later.leave, file.script.later().leave));
        for (stored, current) in
            stored.into_iter().chain([(&mut self.scripts.prepare, file.script.prepare)])
        {
            if current.contains("as_owner") && !stored.contains("as_owner") {
                *stored = current;
            }
        }
    }

    /// The units that 0.3.0 has disabled, and whose start guards this change renews.
    pub(crate) fn disabled_by_former(&self, former: &Self) -> Vec<&String> {
        let old = former.whole().files;
        let new = self.whole().files;
        let is_renewed =
            |path: String| old.get(&path).is_some_and(|was| new.get(&path) != Some(was));
        let enabled = self.found.enabled.iter().filter(|unit| self.runs(unit));
        enabled.filter(|unit| is_renewed(super::expand::start_guard_path(unit))).collect()
    }
}
