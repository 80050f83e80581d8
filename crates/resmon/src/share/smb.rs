//! Manages Samba shares in its registry (`net conf`). Each is added or removed as a whole, `smbd`
//! sees the change at once, and none of the administrator's files is written.

use wolfpack_resource::kind::Fault;
use wolfpack_supervision::storage::tool::{self, Outcome};

const PACKAGE: &str = "samba";

fn net(
    args: &[&str],
    input: &str,
    go_on: &dyn Fn() -> Result<(), Fault>,
) -> Result<Outcome, Fault> {
    let args = [&["conf"], args].concat();
    tool::run_with("net", PACKAGE, &args, input, go_on)
}

/// The path that the registry has for a share; none if it has none.
fn path_of(share: &str, go_on: &dyn Fn() -> Result<(), Fault>) -> Result<Option<String>, Fault> {
    let outcome = net(&["showshare", share], "", go_on)?;
    if outcome.status == Some(0) {
        return Ok(Some(path_in(&outcome.words)));
    }
    if outcome.words.contains("NO_SUCH_SERVICE") {
        return Ok(None);
    }
    Err(Fault(format!("Samba's registry cannot be read: {}", outcome.line())))
}

fn path_in(section: &str) -> String {
    let value = |line: &str| {
        let (name, value) = line.split_once('=')?;
        (name.trim() == "path").then(|| value.trim().to_owned())
    };
    section.lines().find_map(value).unwrap_or_default()
}

/// Makes a share, with all its parameters at once. One that is there with the same path is replaced.
///
/// # Errors
/// Its name is somebody else's, Samba refuses a parameter, or does not read its registry.
pub(crate) fn publish(
    share: &str,
    path: &str,
    parameters: &[(String, String)],
    go_on: &dyn Fn() -> Result<(), Fault>,
) -> Result<(), Fault> {
    if let Some(other) = path_of(share, go_on)?.filter(|p| p != path) {
        return Err(Fault(format!("Samba already has a share '{share}' of {other}")));
    }
    let mut section = format!("[{share}]\npath = {path}\n");
    for (name, value) in parameters {
        section.push_str(&format!("{name} = {value}\n"));
    }
    let outcome = net(&["import", "/dev/stdin", share], &section, go_on)?;
    if outcome.status != Some(0) {
        return Err(Fault(format!("Samba refuses the share: {}", outcome.line())));
    }
    let section = format!("--section-name={share}");
    let seen = tool::run("testparm", PACKAGE, &["-s", &section], go_on)?;
    if path_in(&seen.words) != path {
        return Err(
            "Samba does not read its registry: add 'include = registry' at the end of [global] in \
                    /etc/samba/smb.conf, on every node"
                .into(),
        );
    }
    Ok(())
}

/// Whether Samba runs and has the share.
///
/// # Errors
/// It does not; what to do.
pub(crate) fn check(
    share: &str,
    path: &str,
    go_on: &dyn Fn() -> Result<(), Fault>,
) -> Result<(), Fault> {
    if tool::run("smbcontrol", PACKAGE, &["smbd", "ping"], go_on)?.status != Some(0) {
        return Err(
            "smbd does not run on this node: run 'systemctl enable --now smbd' on every node (in RPM \
             distributions its unit is 'smb')"
                .into(),
        );
    }
    match path_of(share, go_on)? {
        Some(there) if there == path => Ok(()),
        _ => Err(Fault(format!("another program has removed the share '{share}' from Samba"))),
    }
}

/// Removes a share and ends its connections, which would keep the file system from being unmounted.
///
/// # Errors
/// It is still there.
pub(crate) fn withdraw(
    share: &str,
    path: &str,
    go_on: &dyn Fn() -> Result<(), Fault>,
) -> Result<(), Fault> {
    match path_of(share, go_on)? {
        // Somebody else's of the same name, and so are its connections.
        Some(other) if other != path => return Ok(()),
        Some(_) => {
            let outcome = net(&["delshare", share], "", go_on)?;
            if outcome.status != Some(0) && path_of(share, go_on)?.is_some() {
                let why = outcome.line();
                return Err(Fault(format!("Samba does not remove the share '{share}': {why}")));
            }
        }
        None => {}
    }
    // Without smbd there are no connections.
    tool::run("smbcontrol", PACKAGE, &["smbd", "close-share", share], go_on).map(drop)
}
