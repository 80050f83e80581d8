//! Resumes a guest through libvirt's socket. The guest is paused meanwhile, and `virsh` needs longer to start
//! than a migration to finish. libvirt's C library is no choice: the guard would lock it in memory on every node.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use crate::VIRSH_OPTIONS;

const PROGRAM: u32 = 0x2000_8086;
const OPEN: u32 = 1;
const CLOSE: u32 = 2;
const LOOKUP_BY_NAME: u32 = 23;
const RESUME: u32 = 28;
const AUTH_LIST: u32 = 66;
const HEADER_BYTES: u32 = 28;
/// After this, the caller goes on with `virsh`, which can be interrupted.
const TIMEOUT: Duration = Duration::from_millis(200);

/// That of the modular daemon, or else of `libvirtd`.
#[must_use]
pub fn path() -> &'static Path {
    let modular = Path::new("/run/libvirt/virtqemud-sock");
    if modular.exists() { modular } else { Path::new("/run/libvirt/libvirt-sock") }
}

fn length(bytes: &[u8]) -> io::Result<u32> {
    bytes.len().try_into().map_err(io::Error::other)
}

/// In XDR.
fn string(text: &str) -> io::Result<Vec<u8>> {
    let mut bytes = [&length(text.as_bytes())?.to_be_bytes(), text.as_bytes()].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    Ok(bytes)
}

fn call(mut stream: &UnixStream, procedure: u32, arguments: &[u8]) -> io::Result<Vec<u8>> {
    // Length, program, version, procedure, type, serial number and status.
    let mut header = [HEADER_BYTES + length(arguments)?, PROGRAM, 1, procedure, 0, procedure, 0]
        .map(u32::to_be_bytes);
    stream.write_all(&[header.as_flattened(), arguments].concat())?;
    stream.read_exact(header.as_flattened_mut())?;
    let [bytes, PROGRAM, _, _, 1, _, 0] = header.map(u32::from_be_bytes) else {
        return Err(io::Error::other("libvirt refuses"));
    };
    let mut reply = Vec::new();
    stream.take(bytes.saturating_sub(HEADER_BYTES).into()).read_to_end(&mut reply).map(|_| reply)
}

/// # Errors
/// libvirt refuses or is slow. The guest may run all the same.
pub fn resume(domain: &str) -> io::Result<()> {
    let stream = UnixStream::connect(path())?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    // This is what lets root in.
    call(&stream, AUTH_LIST, &[])?;
    call(&stream, OPEN, &[&[0, 0, 0, 1], &*string(VIRSH_OPTIONS[2])?, &[0; 4]].concat())?;
    call(&stream, RESUME, &call(&stream, LOOKUP_BY_NAME, &string(domain)?)?)?;
    call(&stream, CLOSE, &[]).map(drop)
}
