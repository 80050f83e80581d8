//! Manages exports of the kernel's NFS server with `exportfs`. Current exports are read from its
//! table, which holds client names already resolved, because withdrawing an export must not need a
//! name server.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;

use wolfpack_resource::kind::Fault;
use wolfpack_supervision::storage::tool::{self, Outcome};

const TABLE: &str = "/var/lib/nfs/etab";
/// How many threads the server has; there only while it has been started.
const THREADS: &str = "/proc/fs/nfsd/threads";
/// Takes a path and a newline, and lets go of all locks on its file system.
const UNLOCK: &str = "/proc/fs/nfsd/unlock_filesystem";

const PACKAGE: &str = "nfs-kernel-server";

/// One export of a path to one client.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Export {
    path: String,
    client: String,
    fsid: Option<String>,
}

/// Lines are `PATH<tab>CLIENT(OPTION,...)`; others are not ours.
fn parse(table: &str) -> Vec<Export> {
    let line = |line: &str| {
        let (path, rest) = line.split_once('\t')?;
        let (client, options) = rest.strip_suffix(')')?.split_once('(')?;
        let fsid = options.split(',').find_map(|o| o.strip_prefix("fsid="));
        Some(Export { path: path.into(), client: client.into(), fsid: fsid.map(Into::into) })
    };
    table.lines().filter_map(line).collect()
}

fn table() -> Result<Vec<Export>, Fault> {
    match fs::read(TABLE) {
        Ok(bytes) => Ok(parse(&String::from_utf8_lossy(&bytes))),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(e) => Err(Fault::of(&e).while_doing(format_args!("reading {TABLE}"))),
    }
}

/// To whom a path is exported under this file system id.
///
/// # Errors
/// The table cannot be read.
pub(crate) fn clients(path: &str, fsid: &str) -> Result<Vec<String>, Fault> {
    let ours = |e: &Export| e.path == path && e.fsid.as_deref() == Some(fsid);
    Ok(table()?.into_iter().filter(ours).map(|e| e.client).collect())
}

/// Whether the machine's NFS server runs.
///
/// # Errors
/// It does not; what to do.
pub(crate) fn server_runs() -> Result<(), Fault> {
    let threads = fs::read_to_string(THREADS).unwrap_or_default();
    if threads.trim().parse::<u32>().is_ok_and(|n| n > 0) {
        return Ok(());
    }
    Err("the NFS server does not run on this node: run 'systemctl enable --now nfs-server' on every node"
        .into())
}

/// `client:path` as `exportfs` takes it.
fn target(client: &str, path: &str) -> String {
    if client.contains(':') { format!("[{client}]:{path}") } else { format!("{client}:{path}") }
}

/// Exports a path; again, if it is exported already. Says to whom, as the server's table has them.
///
/// # Errors
/// What `exportfs` says; or the export cannot be found again, and so could never be taken back: it is
/// taken back at once.
pub(crate) fn export(
    path: &str,
    clients: &[String],
    options: &str,
    fsid: &str,
    go_on: &dyn Fn() -> Result<(), Fault>,
) -> Result<Vec<String>, Fault> {
    let options = format!("{options},fsid={fsid}");
    let targets: Vec<String> = clients.iter().map(|c| target(c, path)).collect();
    let mut args = vec!["-o", &options];
    args.extend(targets.iter().map(String::as_str));
    let outcome = tool::run("exportfs", PACKAGE, &args, go_on)?;
    if outcome.status != Some(0) {
        return Err(Fault(format!("it cannot be exported: {}", outcome.line())));
    }
    let found = self::clients(path, fsid)?;
    if found.is_empty() {
        withdraw(&targets, go_on)?;
        return Err(Fault(format!(
            "exportfs has not exported it with 'fsid={fsid}': choose another fsid"
        )));
    }
    Ok(found)
}

fn withdraw(targets: &[String], go_on: &dyn Fn() -> Result<(), Fault>) -> Result<Outcome, Fault> {
    let mut args = vec!["-u"];
    args.extend(targets.iter().map(String::as_str));
    tool::run("exportfs", PACKAGE, &args, go_on)
}

/// Takes all exports of a path under this id back, and the locks with them unless something else of the
/// same file system is still exported.
///
/// # Errors
/// It is still exported.
pub(crate) fn unexport(
    path: &str,
    fsid: &str,
    go_on: &dyn Fn() -> Result<(), Fault>,
) -> Result<(), Fault> {
    let all = clients(path, fsid)?;
    // Somebody else may have taken them back (exportfs -r), but nobody else gives up the locks.
    if !all.is_empty() {
        let targets: Vec<String> = all.iter().map(|c| target(c, path)).collect();
        let outcome = withdraw(&targets, go_on)?;
        if !clients(path, fsid)?.is_empty() {
            return Err(Fault(format!("{path} is still exported: {}", outcome.line())));
        }
    }
    unlock(path)
}

/// Locks of clients would keep the file system from being unmounted.
fn unlock(path: &str) -> Result<(), Fault> {
    let device = |path: &str| fs::metadata(path).ok().map(|m| m.dev());
    let own = device(path);
    if own.is_none() || table()?.iter().any(|e| device(&e.path) == own) {
        return Ok(());
    }
    match fs::OpenOptions::new().write(true).open(UNLOCK) {
        Ok(mut file) => {
            // In one write, and with the newline: without it the kernel refuses (`write_unlock_fs`).
            let line = format!("{path}\n");
            if let Err(e) = std::io::Write::write_all(&mut file, line.as_bytes()) {
                tracing::warn!("cannot release the locks on {path}: {e}");
            }
        }
        // No server, no locks.
        Err(e) if e.kind() == ErrorKind::NotFound => {}
        Err(e) => tracing::warn!("cannot release the locks on {path}: {e}"),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_read_whatever_is_in_it() {
        let table = "/srv\t10.0.0.0/8(rw,fsid=7,sec=sys)\n/srv\t*(ro)\nnonsense\n/x\t(\n\t)\n";
        let all = parse(table);
        assert_eq!(all.len(), 2, "{all:?}");
        assert_eq!((all[0].client.as_str(), all[0].fsid.as_deref()), ("10.0.0.0/8", Some("7")));
        assert_eq!(target("2001:db8::/64", "/srv"), "[2001:db8::/64]:/srv");
    }
}
