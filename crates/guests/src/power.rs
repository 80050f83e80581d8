//! Presses a guest's power button while libvirt is stopped, through the monitor of its QEMU.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

const COMMANDS: [&str; 3] = ["qmp_capabilities", "system_powerdown", "query-status"];

/// Returns whether the guest has switched itself off. Its QEMU then waits to be ended.
///
/// # Errors
/// libvirt runs, and so has the only connection; or QEMU does not answer.
pub fn press(domain: &str) -> io::Result<bool> {
    if UnixStream::connect(crate::socket::path()).is_ok() {
        return Err(io::ErrorKind::ResourceBusy.into());
    }
    let status = std::fs::read_to_string(format!("/run/libvirt/qemu/{domain}.xml"))?;
    let path = status.split_once("<monitor path='").and_then(|(_, rest)| rest.split('\'').next());
    let mut stream = UnixStream::connect(path.ok_or(io::ErrorKind::NotFound)?)?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    COMMANDS.iter().try_for_each(|command| writeln!(stream, r#"{{"execute": "{command}"}}"#))?;
    let answer = BufReader::new(stream)
        .lines()
        .map_while(Result::ok)
        .find(|line| line.contains(r#""running":"#));
    Ok(answer.is_some_and(|line| line.contains(r#""shutdown""#)))
}
