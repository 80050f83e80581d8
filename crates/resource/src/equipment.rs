//! Checks whether this machine has the equipment that a resource needs. It only inspects files:
//! nothing is started, loaded or queried.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

pub use wolfpack_host::program::PATH;
use wolfpack_host::trust;
use wolfpack_kinds::equipment::Equipment;
use wolfpack_types::config::Config;

use crate::kind::Fault;

/// Where OCF agents and their libraries are.
pub const OCF_ROOT: &str = "/usr/lib/ocf";
/// Where systemd finds units (systemd.unit(5)).
const UNITS: &str = "/etc/systemd/system:/run/systemd/system:/usr/local/lib/systemd/system:/usr/lib/systemd/system:\
                     /lib/systemd/system:/etc/systemd/system.attached:/run/systemd/system.attached:\
                     /run/systemd/transient:/run/systemd/generator.early:/run/systemd/generator:\
                     /run/systemd/generator.late";

/// What this machine does not have, if the equipment is known to be missing or unusable. What cannot be looked at is
/// not, nor without `config` what that would say.
#[must_use]
pub fn lack(equipment: &Equipment, config: Option<&Config>) -> Option<String> {
    if is_missing(equipment, config) {
        return Some(equipment.to_string());
    }
    let flaw = match equipment {
        Equipment::Program(name) => {
            let mut places = PATH.split(':').map(|dir| Path::new(dir).join(name));
            flaw_of_program(&places.find(|place| place.is_file())?)
        }
        Equipment::Agent(name) => {
            flaw_of_program(&Path::new(OCF_ROOT).join("resource.d").join(name))
        }
        Equipment::Unit(name) => is_masked(Path::new("/"), name).then(|| "it is masked".into()),
        _ => None,
    };
    Some(format!("a usable {equipment} ({:.250})", flaw?))
}

fn is_missing(equipment: &Equipment, config: Option<&Config>) -> bool {
    match equipment {
        // An absolute path replaces the directory.
        Equipment::Program(name) => {
            PATH.split(':').all(|dir| lacks(&Path::new(dir).join(name), 0o111))
        }
        Equipment::Unit(name) => lacks_unit(UNITS, name),
        Equipment::Agent(name) => lacks(&Path::new(OCF_ROOT).join("resource.d").join(name), 0o111),
        Equipment::Plugin(file) => config.is_some_and(|c| lacks(&c.plugin_dir.join(file), 0o444)),
        Equipment::Forwarding(family) => {
            ["ipv4", "ipv6"].iter().filter(|f| f.starts_with(family)).all(|family| {
                !fs::read(format!("/proc/sys/net/{family}/conf/all/forwarding"))
                    .is_ok_and(|on| on != b"0\n")
            })
        }
        Equipment::User(name) => lacks_user(Path::new("/"), name),
        Equipment::SecretFile(path) => lacks(Path::new(path), u32::MAX),
        Equipment::Network(name) => {
            config.is_some_and(|c| c.networks.iter().all(|n| n.name != *name))
        }
    }
}

/// Whether it could be on a file system that only the owner of its group has mounted.
#[must_use]
pub fn may_travel(equipment: &Equipment) -> bool {
    let (Equipment::Program(name) | Equipment::SecretFile(name)) = equipment else { return false };
    name.starts_with('/')
        && !PATH.split(':').chain(["/etc/wolfpack"]).any(|dir| Path::new(name).starts_with(dir))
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

fn is_masked(root: &Path, unit: &str) -> bool {
    ["etc/systemd/system", "run/systemd/system"].iter().any(|dir| {
        fs::read_link(root.join(dir).join(unit)).is_ok_and(|to| to == Path::new("/dev/null"))
    })
}

/// The cluster service loads no modules of the name service, so it cannot judge users of a directory service.
fn lacks_user(root: &Path, user: &str) -> bool {
    let switch = fs::read_to_string(root.join("etc/nsswitch.conf")).unwrap_or_default();
    let sources =
        switch.lines().find_map(|line| line.trim().strip_prefix("passwd:")).unwrap_or_default();
    let of_systemd = ["etc/userdb", "run/userdb", "usr/lib/userdb", "var/lib/systemd/home"];
    let local = sources.split_whitespace().all(|source| ["files", "systemd"].contains(&source))
        && !of_systemd.iter().any(|dir| root.join(dir).exists());
    let field = if user.parse::<u32>().is_ok() { 2 } else { 0 };
    let names = |line: &str| line.split(':').nth(field) == Some(user);
    local && fs::read_to_string(root.join("etc/passwd")).is_ok_and(|all| !all.lines().any(names))
}

fn flaw_of_program(program: &Path) -> Option<String> {
    if trust::is_anybodys(&program.metadata().ok()?) {
        Some("it is world-writable".into())
    } else {
        without_interpreter(program).map(|fault| fault.0)
    }
}

/// Of a script, the first line is read so far (Linux, `BINPRM_BUF_SIZE`).
const FIRST_LINE_MAX: u64 = 256;

/// What is wrong with a script whose interpreter is not there: the system says "No such file" of the script.
#[must_use]
pub fn without_interpreter(program: &Path) -> Option<Fault> {
    let mut head = Vec::new();
    File::open(program).ok()?.take(FIRST_LINE_MAX).read_to_end(&mut head).ok()?;
    let line = head.strip_prefix(b"#!")?.split(|&b| b == b'\n').next()?;
    let words = line.trim_ascii_start();
    // The system knows no other ends of words.
    let name = words.split(|b| matches!(b, b' ' | b'\t' | 0)).next()?;
    let name = Path::new(OsStr::from_bytes(name));
    if name.as_os_str().is_empty() || name.exists() {
        return None;
    }
    let path = program.display();
    let shown = name.display().to_string();
    Some(Fault(match shown.strip_suffix('\r') {
        Some(named) => format!(
            "{path} has Windows line endings, so its interpreter would be '{named}\\r': convert it \
             (sed -i 's/\\r$//' {path})"
        ),
        None => format!("the interpreter of {path}, '{shown}', is not on this node; install it"),
    }))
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
        let ours = concat!("/none:", env!("CARGO_MANIFEST_DIR"), "/../../systemd");
        assert!(
            !lacks_unit(ours, "wolfpackd.service") && !lacks_unit(ours, "wolfpack-login@7.service")
        );
        assert!(lacks_unit(ours, "nginx.service") && lacks_unit(ours, "wolfpackd@7.service"));
    }

    #[test]
    fn what_a_start_would_refuse_is_found_beforehand() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        let link = |path: &str, to: &str| {
            fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            std::os::unix::fs::symlink(to, root.join(path)).unwrap();
        };
        link("etc/systemd/system/masked.service", "/dev/null");
        link("etc/systemd/system/linked.service", "/opt/linked.service");
        assert!(is_masked(root, "masked.service") && !is_masked(root, "linked.service"));

        fs::write(root.join("etc/passwd"), "app:x:101:7::/:/bin/sh\n").unwrap();
        assert_eq!(
            ["app", "101", "7", "db"].map(|user| lacks_user(root, user)),
            [false, false, true, true]
        );
        fs::write(root.join("etc/nsswitch.conf"), "passwd: files sss\n").unwrap();
        assert!(!lacks_user(root, "db"), "the directory may have it");

        let script = root.join("script");
        fs::write(&script, "#!/bin/sh\r\n").unwrap();
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
        let said = lack(&Equipment::Program(script.display().to_string()), None).unwrap();
        assert!(said.starts_with("a usable program") && said.contains("Windows line"), "{said}");
    }
}
