//! The command line's part in a change of the cluster key. `key rotate-step` rewrites this node's key file for one
//! step, and does nothing else; the service rereads the file on `wolfpack key reload`.

use std::path::Path;

use serde_json::json;
use wolfpack_admin::api::{Reply, Request};
use wolfpack_admin::replica;
use wolfpack_client::{ClientError, Service};
use wolfpack_jobs::keeper;
use wolfpack_netdrv::ClusterKey;
use wolfpack_types::VersionRange;
use wolfpack_types::tree::TreeOp;

use super::RotateStep;
use crate::exit::{Exit, Failure};
use crate::output::Output;

/// Has the replicated databases log in to each other with new passwords, and waits until all that run do.
pub(crate) fn renew_passwords(service: &Service) -> Result<(), Failure> {
    let renew = || {
        // A keeper of 0.4.0 would keep the old one.
        if service.level()? < VersionRange::SIXTH {
            return Ok(Vec::new());
        }
        delete_passwords(service)?;
        keeper::await_logins(service)
    };
    let why = match renew() {
        Ok(late) if late.is_empty() => return Ok(()),
        Ok(late) => format!("the former one still works for {}", late.join(", ")),
        Err(e) => e.to_string(),
    };
    let what = format!("the key is changed, but not all databases' passwords: {why}");
    Err(Failure::new(
        Exit::Failed,
        what,
        "see 'wolfpack status', and run 'wolfpack key rotate' again",
    ))
}

/// The keepers then make new ones.
fn delete_passwords(service: &Service) -> Result<(), ClientError> {
    let mut after = None;
    loop {
        let list = Request::TreeList { key: replica::KEY.into(), recursive: false, after };
        let Some(Reply::TreeKeys { keys, more }) = service.find(&list)? else { return Ok(()) };
        for key in keys.iter().filter(|key| key.value(replica::PASSWORD_VALUE).is_some()) {
            let name = replica::PASSWORD_VALUE.into();
            service.apply(Vec::new(), vec![TreeOp::DeleteValue { key: key.key.clone(), name }])?;
        }
        after = keys.last().map(|key| key.key.clone());
        if !more || after.is_none() {
            return Ok(());
        }
    }
}

/// Takes the step in `file` towards the key in `new`.
pub(crate) fn step(
    step: RotateStep,
    new: &Path,
    file: &Path,
    output: &mut Output,
) -> Result<(), Failure> {
    let failed = |what: String| Failure::new(Exit::Invalid, what, "nothing was changed");
    let present = ClusterKey::load(file).map_err(|e| failed(e.to_string()))?;
    let wanted = ClusterKey::load(new).map_err(|e| failed(e.to_string()))?;
    if !wanted.is_new() {
        let what = format!("{} contains more than one key", new.display());
        return Err(Failure::new(Exit::Invalid, what, "create it with 'wolfpack key generate'"));
    }
    let wanted = wanted.used();
    let used = present.used();
    let also = present.also();
    let target = match (step, also) {
        (RotateStep::Accept, None) if used != wanted => Some((used, Some(wanted))),
        (RotateStep::Switch, Some(also)) if also == wanted => Some((wanted, Some(used))),
        (RotateStep::Finish, Some(_)) if used == wanted => Some((wanted, None)),
        // Taken already.
        (RotateStep::Accept, Some(also)) if also == wanted => None,
        (RotateStep::Switch, Some(_)) | (RotateStep::Finish, None) if used == wanted => None,
        _ => {
            let what =
                format!("{} is not ready for this step: nothing was changed", file.display());
            let advice = "run the steps accept, switch and finish in this order and with the same new key; \
                 see 'wolfpack key --help'";
            return Err(Failure::new(Exit::Invalid, what, advice));
        }
    };
    let changed = target.is_some();
    if let Some((used, also)) = target {
        present.changed(used.0, also.map(|key| key.0)).replace(file).map_err(|e| {
            let what = format!("cannot write {}: {e}", file.display());
            Failure::new(Exit::Internal, what, "the file is unchanged")
        })?;
    }
    let shown = file.display();
    let text = if changed {
        format!("{shown} is written; now run 'wolfpack key reload' on this node")
    } else {
        format!("this step was already done for {shown}")
    };
    output.local(&json!({ "reply": "rotate-step", "file": file, "changed": changed }), &text)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn secret(path: &Path, text: &str) {
        fs::write(path, text).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
    }

    #[test]
    fn three_steps_bring_the_new_key_and_keep_the_identity() {
        let dir = tempfile::tempdir().unwrap();
        let (file, new) = (dir.path().join("key"), dir.path().join("new-key"));
        let (old_key, new_key) = ("AB".repeat(32), "cd".repeat(32));
        secret(&file, &format!("{old_key}\n"));
        secret(&new, &format!("{new_key}\n"));
        let id = ClusterKey::load(&file).unwrap().cluster_id();
        let old_key = old_key.to_lowercase();
        let take = |s| step(s, &new, &file, &mut Output::new(true));
        let steps = [
            (RotateStep::Accept, format!("{old_key}\nalso {new_key}\ncluster {id}\n")),
            (RotateStep::Switch, format!("{new_key}\nalso {old_key}\ncluster {id}\n")),
            (RotateStep::Finish, format!("{new_key}\ncluster {id}\n")),
        ];
        for early in [RotateStep::Switch, RotateStep::Finish] {
            assert_eq!(take(early).unwrap_err().exit, Exit::Invalid, "{early:?}");
        }
        for (s, text) in &steps {
            for again in [false, true] {
                take(*s).unwrap();
                assert_eq!(fs::read_to_string(&file).unwrap(), *text, "{s:?}, again: {again}");
                assert_eq!(ClusterKey::load(&file).unwrap().cluster_id(), id);
            }
            if *s == RotateStep::Accept {
                take(RotateStep::Finish).unwrap_err();
            }
            assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        }
        take(RotateStep::Accept).unwrap_err();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "nothing is left behind");
    }

    #[test]
    fn a_file_that_others_can_read_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (file, new) = (dir.path().join("key"), dir.path().join("new-key"));
        secret(&file, &("ab".repeat(32) + "\n"));
        secret(&new, &("cd".repeat(32) + "\n"));
        fs::set_permissions(&new, fs::Permissions::from_mode(0o644)).unwrap();
        let e = step(RotateStep::Accept, &new, &file, &mut Output::new(true)).unwrap_err();
        assert!(e.what.contains("chmod 600"), "{}", e.what);
    }
}
