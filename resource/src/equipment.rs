//! Checks whether this machine has the equipment that a resource needs. It only inspects files:
//! nothing is started, loaded or queried.

use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use wolfpack_types::config::Config;
use wolfpack_types::equipment::Equipment;

/// Where programs of resources are looked for, and what they see as PATH.
pub const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Where OCF agents and their libraries are.
pub const OCF_ROOT: &str = "/usr/lib/ocf";
/// Where systemd finds units (systemd.unit(5)).
const UNITS: &str = "/etc/systemd/system:/run/systemd/system:/usr/local/lib/systemd/system:/usr/lib/systemd/system:\
                     /lib/systemd/system:/etc/systemd/system.attached:/run/systemd/system.attached:\
                     /run/systemd/transient:/run/systemd/generator.early:/run/systemd/generator:\
                     /run/systemd/generator.late";

/// Whether it is known to be missing. What cannot be looked at is not, nor without `config` what that would say.
#[must_use]
pub fn is_missing(equipment: &Equipment, config: Option<&Config>) -> bool {
    match equipment {
        // An absolute path replaces the directory.
        Equipment::Program(name) => {
            PATH.split(':').all(|dir| lacks(&Path::new(dir).join(name), 0o111))
        }
        Equipment::Unit(name) => lacks_unit(UNITS, name),
        Equipment::Agent(name) => lacks(&Path::new(OCF_ROOT).join("resource.d").join(name), 0o111),
        Equipment::Plugin(file) => config.is_some_and(|c| lacks(&c.plugin_dir.join(file), 0o444)),
        Equipment::Network(name) => {
            config.is_some_and(|c| c.networks.iter().all(|n| n.name != *name))
        }
    }
}

/// Whether it could be on a file system that only the owner of its group has mounted.
#[must_use]
pub fn may_travel(equipment: &Equipment) -> bool {
    let Equipment::Program(name) = equipment else { return false };
    name.starts_with('/') && !PATH.split(':').any(|dir| Path::new(name).starts_with(dir))
}

/// No file is there that has one of these permissions.
fn lacks(path: &Path, permissions: u32) -> bool {
    match path.metadata() {
        Ok(about) => !about.is_file() || about.permissions().mode() & permissions == 0,
        // A link may lead to a shared disk.
        Err(e) => e.kind() == ErrorKind::NotFound && !path.is_symlink(),
    }
}

fn lacks_unit(directories: &str, name: &str) -> bool {
    let ending = name.rsplit('.').next().unwrap_or_default();
    let template = name.split_once('@').map(|(stem, _)| format!("{stem}@.{ending}"));
    let nowhere =
        |name: &str| directories.split(':').all(|dir| lacks(&Path::new(dir).join(name), 0o444));
    nowhere(name) && template.as_deref().is_none_or(nowhere)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_a_file_that_can_be_run() {
        let program = |name: &str| Equipment::Program(name.into());
        for there in ["sh", "/bin/sh"] {
            assert!(!is_missing(&program(there), None) && !may_travel(&program(there)), "{there}");
        }
        for missing in ["no-such-program", "/srv/no/such", "/etc/passwd", "/usr"] {
            assert!(is_missing(&program(missing), None), "{missing}");
        }
        assert!(may_travel(&program("/srv/shop/bin/server")));
        assert!(is_missing(&Equipment::Agent("nobody/nothing".into()), None));
    }

    #[test]
    fn an_instance_of_a_unit_needs_its_template() {
        let ours = concat!("/none:", env!("CARGO_MANIFEST_DIR"), "/../systemd");
        assert!(
            !lacks_unit(ours, "wolfpackd.service") && !lacks_unit(ours, "wolfpack-login@7.service")
        );
        assert!(lacks_unit(ours, "nginx.service") && lacks_unit(ours, "wolfpackd@7.service"));
    }
}
