//! Keeps the timer open in systemd's file descriptor store.
//!
//! When the last holder closes a running timer, the kernel restarts the countdown. A guard that
//! died while terminating resources would then leave its machine up for a full timeout beyond lease
//! and margin. While PID 1 holds the timer open this cannot happen, and the next guard gets the
//! descriptor back.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use nix::sys::socket::{ControlMessage, MsgFlags, sendmsg};

use super::sys;

/// How it is called there.
const NAME: &str = "watchdog-timer";

/// Hands a copy to the service manager, if there is one. Whether there is.
pub(super) fn keep(timer: &File) -> io::Result<bool> {
    match std::env::var_os("NOTIFY_SOCKET") {
        Some(manager) => {
            tell(Path::new(&manager), "FDSTORE=1\nFDPOLL=0", Some(timer)).map(|()| true)
        }
        None => Ok(false),
    }
}

/// The service manager is to close its copy.
pub(super) fn forget() -> io::Result<()> {
    match std::env::var_os("NOTIFY_SOCKET") {
        Some(manager) => tell(Path::new(&manager), "FDSTOREREMOVE=1", None),
        None => Ok(()),
    }
}

fn tell(manager: &Path, what: &str, timer: Option<&File>) -> io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    socket.connect(manager)?;
    let text = format!("{what}\nFDNAME={NAME}\n");
    let copies: Vec<_> = timer.into_iter().map(AsRawFd::as_raw_fd).collect();
    let rights = [ControlMessage::ScmRights(&copies)];
    let rights = if copies.is_empty() { &[][..] } else { &rights };
    let bytes = [IoSlice::new(text.as_bytes())];
    let flags = MsgFlags::MSG_NOSIGNAL;
    sendmsg::<()>(socket.as_raw_fd(), &bytes, rights, flags, None)?;
    Ok(())
}

/// The timer that the service manager has kept for a former guard. To be asked for once.
pub(super) fn kept() -> Option<File> {
    let mut given = sd_notify::listen_fds_with_names().ok()?;
    given.find(|(_, name)| name == NAME).map(|(fd, _)| sys::given(fd))
}

#[cfg(test)]
mod tests {
    use std::io::{IoSliceMut, Read, Seek, Write};
    use std::os::fd::RawFd;

    use nix::sys::socket::{ControlMessageOwned, recvmsg};

    use super::*;

    #[test]
    fn the_service_manager_gets_a_copy_that_outlives_the_guards() {
        let dir = tempfile::tempdir().unwrap();
        let manager = UnixDatagram::bind(dir.path().join("notify")).unwrap();
        let mut timer = tempfile::tempfile().unwrap();
        tell(&dir.path().join("notify"), "FDSTORE=1", Some(&timer)).unwrap();
        timer.write_all(b"counts").unwrap();
        drop(timer);

        let mut bytes = [0; 256];
        let mut room = nix::cmsg_space!(RawFd);
        let mut parts = [IoSliceMut::new(&mut bytes)];
        let (socket, flags) = (manager.as_raw_fd(), MsgFlags::empty());
        let got = recvmsg::<()>(socket, &mut parts, Some(&mut room), flags).unwrap();
        let copy = got.cmsgs().unwrap().find_map(|message| match message {
            ControlMessageOwned::ScmRights(fds) => fds.first().copied(),
            _ => None,
        });
        let length = got.bytes;
        let mut copy = sys::given(copy.expect("no copy"));
        let mut text = String::new();
        copy.rewind().unwrap();
        copy.read_to_string(&mut text).unwrap();
        assert_eq!(text, "counts");
        assert_eq!(&bytes[..length], b"FDSTORE=1\nFDNAME=watchdog-timer\n");
        tell(&dir.path().join("nobody"), "FDSTOREREMOVE=1", None).unwrap_err();
    }
}
