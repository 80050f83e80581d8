//! Starts a resource's processes, whatever its type: in their own session and cgroup, with the
//! resource's limits and sandbox. A limit or sandbox that this system cannot enforce is an error
//! and is never silently ignored.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, Uid, User, getgrouplist, pipe2};
use wolfpack_host::trust;
use wolfpack_kinds::properties::ProcessProperties;
use wolfpack_resource::equipment::without_interpreter;
use wolfpack_resource::kind::Fault;

use crate::action::PATH;
use crate::brand::Brand;
use crate::cgroup::{Cgroup, Limits};
use crate::sys::{self, Home, Sandbox};

/// A process that was started, to be reaped by whoever has this.
#[derive(Debug)]
pub struct Started {
    pid: Pid,
    ended: Option<ExitStatus>,
}

impl Started {
    /// Its number: its own until it is reaped.
    pub const fn id(&self) -> i32 {
        self.pid.as_raw()
    }

    /// Waits for its end.
    ///
    /// # Errors
    /// Somebody else has reaped it.
    pub fn wait(&mut self) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = self.reap(None)? {
                return Ok(status);
            }
        }
    }

    /// How it has ended, if it has.
    ///
    /// # Errors
    /// Somebody else has reaped it.
    pub fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        self.reap(Some(WaitPidFlag::WNOHANG))
    }

    fn reap(&mut self, flags: Option<WaitPidFlag>) -> io::Result<Option<ExitStatus>> {
        if self.ended.is_none() {
            self.ended = match waitpid(self.pid, flags) {
                Ok(WaitStatus::Exited(_, code)) => Some(ExitStatus::from_raw((code & 0xff) << 8)),
                Ok(WaitStatus::Signaled(_, signal, _)) => Some(ExitStatus::from_raw(signal as i32)),
                Ok(_) | Err(Errno::EINTR) => None,
                Err(e) => return Err(e.into()),
            };
        }
        Ok(self.ended)
    }
}

/// Starts a command.
///
/// # Errors
/// A limit or a sandbox that cannot be had, a user that does not exist, a program that anybody could
/// have written, or none.
pub fn start(
    command: &mut Command,
    cgroup: Option<&Cgroup>,
    properties: &ProcessProperties,
) -> Result<Started, Fault> {
    trustworthy(Path::new(command.get_program()))?;
    let limits = Limits {
        memory: properties.memory_max,
        cpu: properties.cpu_max,
        pids: properties.pids_max,
    };
    let mut home = Home::default();
    let mut told = None;
    match cgroup {
        Some(cgroup) => {
            let failed = |e: io::Error| Fault::of(&e).while_doing("opening its cgroup");
            let (hear, tell) = pipe2(OFlag::O_CLOEXEC).map_err(|e| failed(e.into()))?;
            let directory = cgroup.directory().map_err(failed)?;
            home.cgroup = Some((directory, cgroup.procs_file().map_err(failed)?, tell));
            home.others = cgroup.limit(limits).map_err(Fault)?;
            home.tag = cgroup.tag.map(|tag| tag.0);
            told = Some(File::from(hear));
        }
        None if limits != Limits::default() => {
            return Err("it has limits, but this system has no cgroups to enforce them".into());
        }
        None => home.brand = Brand::for_command(command).map(|brand| brand.0),
    }
    let sandbox = Sandbox {
        no_new_privileges: properties.no_new_privileges,
        private_tmp: properties.private_tmp,
        read_only_system: properties.read_only_system,
        user: properties.user.as_deref().map(user).transpose()?,
    };
    sys::prepare_application(command, &home, sandbox);
    let name = Path::new(command.get_program()).display().to_string();
    let spawned = command.spawn();
    // The other end of the pipe is closed with it: nothing in it means that nobody was born again.
    drop(home);
    let mut twin = [0; size_of::<libc::c_long>()];
    let twin = told.is_some_and(|mut told| told.read_exact(&mut twin).is_ok()).then_some(twin);
    let twin = twin.and_then(|bytes| i32::try_from(libc::c_long::from_ne_bytes(bytes)).ok());
    let mut twin = twin.map(|pid| Started { pid: Pid::from_raw(pid), ended: None });
    match spawned {
        Ok(child) => {
            let pid = Pid::from_raw(i32::try_from(child.id()).unwrap_or(0));
            let mut first = Started { pid, ended: None };
            let Some(twin) = twin else { return Ok(first) };
            first
                .wait()
                .map_err(|e| Fault::of(&e).while_doing(format_args!("starting '{name}'")))?;
            Ok(twin)
        }
        Err(e) => {
            // It was born, and could not become the program.
            if let Some(twin) = &mut twin {
                let _ = twin.wait();
            }
            let missing = (e.kind() == io::ErrorKind::NotFound).then(|| place(Path::new(&name)));
            let why = missing.and_then(|program| without_interpreter(&program));
            Err(why.unwrap_or_else(|| Fault::of(&e)).while_doing(format_args!("starting '{name}'")))
        }
    }
}

/// What runs as root must not be anybody's to change. One that is not there is found out by starting.
fn trustworthy(program: &Path) -> Result<(), Fault> {
    let Ok(meta) = std::fs::metadata(place(program)) else { return Ok(()) };
    if trust::is_anybodys(&meta) {
        return Err(Fault(format!(
            "{} is world-writable and is not run (chmod o-w)",
            program.display()
        )));
    }
    Ok(())
}

/// Who else could change a program that runs as this user, and thereby what it does; in words.
pub fn doubt(program: &Path, properties: &ProcessProperties) -> Option<String> {
    let user = properties.user.as_deref().map_or(Ok(0), |name| user(name).map(|u| u.0));
    // No such user: it does not start at all.
    trust::program(&place(program), user.ok()?).err()
}

/// Where a program is: it may be named without a directory.
pub fn place(program: &Path) -> PathBuf {
    let bare = program.components().count() == 1 && !program.is_absolute();
    let mut places = PATH.split(':').map(|dir| Path::new(dir).join(program));
    places.find(|p| bare && p.is_file()).unwrap_or_else(|| program.into())
}

/// Whether a program could be started at all, as far as that can be told before.
///
/// # Errors
/// It is not there or no program, everybody may change it, or what it is written for is missing.
pub fn startable(program: &Path) -> Result<(), Fault> {
    let path = program.display();
    let meta = std::fs::metadata(program).map_err(|e| match e.kind() {
        io::ErrorKind::NotFound => {
            Fault(format!("there is no {path} on this node; install it on every node"))
        }
        _ => Fault::of(&e).while_doing(format_args!("examining {path}")),
    })?;
    if !meta.is_file() {
        return Err(Fault(format!("{path} is not a file")));
    }
    if meta.permissions().mode() & 0o111 == 0 {
        return Err(Fault(format!("{path} is not executable (chmod +x)")));
    }
    trustworthy(program)?;
    without_interpreter(program).map_or(Ok(()), Err)
}

/// A user by name or number, with the groups.
pub fn user(name: &str) -> Result<(libc::uid_t, libc::gid_t, Vec<libc::gid_t>), Fault> {
    let found = match name.parse::<u32>() {
        Ok(number) => User::from_uid(Uid::from_raw(number)),
        Err(_) => User::from_name(name),
    };
    let found =
        found.map_err(|e| Fault::of(&e).while_doing(format_args!("looking up '{name}'")))?;
    let user = found.ok_or_else(|| Fault(format!("there is no user '{name}' on this node")))?;
    let c_name = std::ffi::CString::new(user.name.as_str()).unwrap_or_default();
    let groups = getgrouplist(&c_name, user.gid).map_err(|e| {
        Fault::of(&e).while_doing(format_args!("looking up the groups of '{name}'"))
    })?;
    let groups = groups.into_iter().map(nix::unistd::Gid::as_raw).collect();
    Ok((user.uid.as_raw(), user.gid.as_raw(), groups))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn how_a_process_ended_is_told_and_one_that_is_none_is_refused() {
        let sh = |script: &str| {
            let mut command = Command::new("/bin/sh");
            command.args(["-c", script]);
            start(&mut command, None, &ProcessProperties::default()).unwrap()
        };
        let mut child = sh("exit 7");
        assert_eq!(child.wait().unwrap().code(), Some(7));
        assert_eq!(child.try_wait().unwrap().and_then(|s| s.code()), Some(7), "asked again");
        assert_eq!(sh("kill -9 $$").wait().unwrap().signal(), Some(9));
        let mut none = Command::new("/nonexistent/program");
        let why = start(&mut none, None, &ProcessProperties::default()).unwrap_err();
        assert!(why.0.contains("starting '/nonexistent/program'"), "{why}");
    }

    #[test]
    fn a_script_whose_interpreter_is_missing_says_which() {
        let dir = tempfile::tempdir().unwrap();
        let script = dir.path().join("s");
        let write = |text: &str| {
            std::fs::write(&script, text).unwrap();
            std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).unwrap();
        };
        for (text, want) in [
            ("#! /no/such/python3 -u\n", "'/no/such/python3', is not on this node"),
            ("#!/bin/sh\r\necho\r\n", "Windows line endings"),
        ] {
            write(text);
            let why = startable(&script).unwrap_err().0;
            assert!(why.contains(want), "{why}");
            let started = start(&mut Command::new(&script), None, &ProcessProperties::default());
            let why = started.unwrap_err().0;
            assert!(why.contains("starting '") && why.contains(want), "{why}");
        }
        write("#!/bin/sh -e\r\n");
        assert_eq!(startable(&script), Ok(()));
        write("no script at all");
        assert_eq!(startable(&script), Ok(()));
    }

    #[test]
    fn users_are_found_by_name_and_number() {
        let (uid, gid, groups) = user("root").unwrap();
        assert_eq!((uid, gid), (0, 0));
        assert!(groups.contains(&0));
        assert_eq!(user("0").unwrap().0, 0);
        assert!(user("no-such-user").unwrap_err().to_string().contains("no user 'no-such-user'"));
    }
}
