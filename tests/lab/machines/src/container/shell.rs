//! A command in a container. It enters from the host, so it needs no network and no help from inside.

use std::fs::File;
use std::io::{Seek, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::Mutex;

use anyhow::{Context, Result};
use tempfile::tempfile;
use wolfpack_host::lock;

use crate::Output;

/// The container's systemd may remove an empty control group between the two steps.
const ENTER: &str = r#"enter() { mkdir -p "$1" && echo $$ > "$1/cgroup.procs"; }
enter "$1" 2> /dev/null || enter "$1" || exit
exec nsenter --target "$2" --mount --uts --ipc --net --pid --cgroup --root --wd bash -c "$3""#;

const ENVIRONMENT: [(&str, &str); 4] = [
    ("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"),
    ("HOME", "/root"),
    ("LANG", "C.UTF-8"),
    ("DEBIAN_FRONTEND", "noninteractive"),
];

#[derive(Debug)]
pub(crate) struct Shell {
    child: Mutex<Child>,
    /// Files, because a daemon that the command starts would keep a pipe open.
    stdout: File,
    stderr: File,
}

impl Shell {
    /// `group` is the container's root control group, and `init` the host's number for its systemd.
    pub(super) fn start(group: &Path, init: u32, command: &str, input: &[u8]) -> Result<Self> {
        let (mut stdin, stdout, stderr) = (tempfile()?, tempfile()?, tempfile()?);
        stdin.write_all(input).and_then(|()| stdin.rewind())?;
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", ENTER, "enter"]).arg(group.join("shell"));
        shell.arg(init.to_string()).arg(command).env_clear().envs(ENVIRONMENT);
        shell.stdin(stdin).stdout(stdout.try_clone()?).stderr(stderr.try_clone()?);
        let child = xtask::as_from_a_shell(&mut shell).spawn().context("starting /bin/sh")?;
        Ok(Self { child: Mutex::new(child), stdout, stderr })
    }

    /// Its output, if it has ended.
    pub(crate) fn look(&self) -> Result<Option<Output>> {
        let Some(ended) = lock(&self.child).try_wait()? else { return Ok(None) };
        let status = ended.code().unwrap_or_else(|| 128 + ended.signal().unwrap_or(0));
        Ok(Some(Output { status, stdout: text(&self.stdout)?, stderr: text(&self.stderr)? }))
    }
}

fn text(file: &File) -> Result<String> {
    let mut bytes = vec![0; file.metadata()?.len().try_into()?];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
