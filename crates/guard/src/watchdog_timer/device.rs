//! The kernel's watchdog device, `/dev/watchdog`.
//!
//! Opening it starts the timer, and writing the letter V before closing stops it ("magic close"). A
//! close without V, as when the holder is killed, leaves it running and restarts the countdown. PID
//! 1 therefore keeps it open too ([`super::keeper`]), if the driver can stop the timer without a
//! close.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use wolfpack_host::boottime;
use wolfpack_types::Instant;

use super::{Timer, WatchdogError, keeper, sys};

/// The timer behind a device file.
#[derive(Debug)]
pub(crate) struct Device {
    path: PathBuf,
    /// What it is to count, in seconds.
    seconds: u32,
    open: Option<File>,
    identity: String,
    /// What PID 1 has kept open since a former guard.
    kept: Option<File>,
    /// PID 1 has it open too: a close stops nothing.
    shared: bool,
    /// No guard may follow this one: what PID 1 has open is closed, and the timer stopped for good.
    last: bool,
}

/// How long PID 1 may take to close its copy.
const CLOSED_WITHIN: Duration = Duration::from_secs(5);
const LOOK_AGAIN: Duration = Duration::from_millis(10);

impl Device {
    pub(crate) fn new(path: &Path, seconds: u32) -> Self {
        Self {
            path: path.into(),
            seconds,
            open: None,
            identity: String::new(),
            kept: None,
            shared: false,
            last: false,
        }
    }

    /// The same for one that only ends what a guard has left.
    pub(crate) fn last(path: &Path, seconds: u32) -> Self {
        Self { last: true, ..Self::new(path, seconds) }
    }

    /// The same, with what PID 1 has kept open since a former guard.
    pub(crate) fn after_a_former_guard(path: &Path, seconds: u32) -> Self {
        Self { kept: keeper::kept(), ..Self::new(path, seconds) }
    }

    /// No timer is wanted any more: one that a former guard had is stopped.
    pub(crate) fn forget_former() {
        if let Some(former) = keeper::kept()
            && let Err(e) = sys::disable(&former).and_then(|()| keeper::forget())
        {
            tracing::error!("the watchdog of an earlier guard may still be armed: {e}");
        }
    }

    fn failed(&self, act: &'static str) -> impl Fn(io::Error) -> WatchdogError {
        let path = self.path.clone();
        move |e| WatchdogError::Failed { path: path.clone(), act, why: e.to_string() }
    }

    fn opened(&self) -> Result<File, WatchdogError> {
        OpenOptions::new().write(true).open(&self.path).map_err(|e| {
            let path = self.path.clone();
            match e.kind() {
                ErrorKind::NotFound => WatchdogError::Missing { path },
                // ENXIO, ENODEV: the file is there, the driver is not.
                _ if matches!(e.raw_os_error(), Some(libc::ENXIO | libc::ENODEV)) => {
                    WatchdogError::Missing { path }
                }
                ErrorKind::ResourceBusy => WatchdogError::Held { holder: holder(&path), path },
                _ => self.failed("open it")(e),
            }
        })
    }

    /// Opens it for the first time, or goes on with the one that PID 1 has open.
    fn first(&mut self) -> Result<File, WatchdogError> {
        if self.last {
            return self.taken_back();
        }
        match (self.opened(), self.kept.take()) {
            (Err(WatchdogError::Held { .. }), Some(kept)) => {
                self.shared = true;
                Ok(kept)
            }
            (opened, Some(former)) => {
                // It is another device.
                sys::disable(&former)
                    .and_then(|()| keeper::forget())
                    .map_err(self.failed("disarm the watchdog of an earlier guard"))?;
                opened
            }
            (opened, None) => opened,
        }
    }

    /// Opens it when PID 1 has closed its copy.
    fn taken_back(&self) -> Result<File, WatchdogError> {
        if let Err(e) = keeper::forget() {
            tracing::warn!("systemd may keep the watchdog open: {e}");
        }
        let until = boottime() + CLOSED_WITHIN;
        loop {
            match self.opened() {
                Err(WatchdogError::Held { .. }) if boottime() < until => thread::sleep(LOOK_AGAIN),
                opened => return opened,
            }
        }
    }

    /// Has PID 1 keep it open from now on, if it can be stopped without a close. Then it is stopped.
    fn share(&mut self, file: &File) -> bool {
        let shared = !self.last
            && sys::disable(file).is_ok()
            && keeper::keep(file).unwrap_or_else(|e| {
                tracing::warn!("systemd cannot keep the watchdog open: {e}");
                false
            });
        self.shared |= shared;
        shared
    }

    /// It counts from the beginning.
    fn ping(&self) -> Result<(), WatchdogError> {
        match &self.open {
            // Anything but a V.
            Some(file) => (&*file).write_all(b"w").map_err(self.failed("feed it")),
            None => Ok(()),
        }
    }

    /// Sets it up; an error leaves it to be stopped.
    fn set_up(&mut self, file: &File) -> Result<(), WatchdogError> {
        let info = sys::info(file).map_err(self.failed("ask what it is"))?;
        let end = info.identity.iter().position(|&b| b == 0).unwrap_or(info.identity.len());
        self.identity = String::from_utf8_lossy(&info.identity[..end]).trim().into();
        let path = self.path.clone();
        let identity = self.identity.clone();
        let options = abilities(info.options, &identity);
        if options & sys::MAGICCLOSE == 0 {
            let why = "its driver does not support magic close".into();
            return Err(WatchdogError::Endless { path, identity, why });
        }
        if no_way_out(&self.path, &identity) {
            let why = "its module was loaded with nowayout=1".into();
            return Err(WatchdogError::Endless { path, identity, why });
        }
        let wanted = self.seconds;
        if options & sys::SETTIMEOUT != 0 {
            // Refused if it is shorter than the device can: what it counts then is asked below.
            let seconds = i32::try_from(wanted).unwrap_or(i32::MAX);
            if let Err(e) = sys::set_timeout(file, seconds)
                && e.kind() != ErrorKind::InvalidInput
            {
                return Err(self.failed("set its time")(e));
            }
        }
        let real = sys::timeout(file).map_err(self.failed("read its time"))?;
        let real = u32::try_from(real).unwrap_or(u32::MAX);
        if real > wanted {
            return Err(WatchdogError::TooLong { path, identity, wanted, real });
        }
        if options & sys::PRETIMEOUT != 0
            && let Err(e) = sys::no_pretimeout(file)
        {
            tracing::debug!("cannot change the pretimeout of the watchdog: {e}");
        }
        Ok(())
    }

    fn release(&mut self, mut file: File) -> Result<(), WatchdogError> {
        if self.shared {
            let stopped = sys::disable(&file).map_err(self.failed("stop it"));
            self.open = Some(file);
            return stopped;
        }
        if self.share(&file) {
            self.open = Some(file);
            return Ok(());
        }
        file.write_all(b"V").map_err(self.failed("stop it"))
    }
}

impl Timer for Device {
    fn start(&mut self) -> Result<(), WatchdogError> {
        let file = match self.open.take() {
            Some(file) => file,
            None => self.first()?,
        };
        if let Err(e) = self.set_up(&file) {
            self.release(file)?;
            return Err(e);
        }
        let enabled = if self.shared { sys::enable(&file) } else { Ok(()) };
        // Opening it has started it; the time that was set may count from the next feed only.
        self.open = Some(file);
        enabled.map_err(self.failed("start it"))?;
        self.ping()
    }

    fn feed(&mut self, latest: Instant) -> Result<(), WatchdogError> {
        // The feed before may have waited for the hardware for long.
        if boottime() > latest { Ok(()) } else { self.ping() }
    }

    fn stop(&mut self) -> Result<(), WatchdogError> {
        match self.open.take() {
            Some(file) => self.release(file),
            None => Ok(()),
        }
    }

    fn name(&self) -> String {
        let path = self.path.display();
        if self.identity.is_empty() {
            path.to_string()
        } else {
            format!("{path} ({})", self.identity)
        }
    }
}

/// How the driver of BMCs names itself.
const BMC: &str = "IPMI";
/// Its parameter; it has no directory in the class of watchdogs.
const BMC_NO_WAY_OUT: &str = "/sys/module/ipmi_watchdog/parameters/nowayout";

/// What a driver can: that of BMCs says nothing of what it can.
fn abilities(options: u32, identity: &str) -> u32 {
    if identity == BMC { options | sys::SETTIMEOUT | sys::MAGICCLOSE } else { options }
}

/// Whether it goes on counting after a magic close.
fn no_way_out(path: &Path, identity: &str) -> bool {
    if identity == BMC {
        let said = fs::read_to_string(BMC_NO_WAY_OUT).unwrap_or_default();
        return matches!(said.trim(), "1" | "Y");
    }
    let by_number = fs::metadata(path).map(|m| {
        let number = m.rdev();
        let major = nix::sys::stat::major(number);
        let minor = nix::sys::stat::minor(number);
        PathBuf::from(format!("/sys/dev/char/{major}:{minor}/nowayout"))
    });
    // /dev/watchdog itself (10:130) is another name of the first one.
    let first = PathBuf::from("/sys/class/watchdog/watchdog0/nowayout");
    let said = by_number.ok().and_then(|p| fs::read_to_string(p).ok());
    let said = said.or_else(|| fs::read_to_string(first).ok());
    said.is_some_and(|text| text.trim() == "1")
}

/// Who has it open, in words, with what to do.
fn holder(path: &Path) -> String {
    let mut found = None;
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(pid) = process.file_name().to_str().and_then(|n| n.parse::<u32>().ok()) else {
            continue;
        };
        let open = fs::read_dir(process.path().join("fd")).into_iter().flatten().flatten();
        let mut targets = open.filter_map(|fd| fs::read_link(fd.path()).ok());
        // /dev/watchdog and /dev/watchdog0 are one device.
        let named = |t: &PathBuf| t == path || t.to_string_lossy().starts_with("/dev/watchdog");
        if targets.any(|t| named(&t)) {
            let name = fs::read_to_string(process.path().join("comm")).unwrap_or_default();
            found = Some((pid, name.trim().to_owned()));
            break;
        }
    }
    match found {
        Some((1, name)) => format!(
            "{name} (process 1): set RuntimeWatchdogSec=0 in /etc/systemd/system.conf and run \
             'systemctl daemon-reexec', or configure another device under [watchdog]"
        ),
        Some((pid, name)) => {
            format!("{name} (process {pid}): stop it, or configure another device under [watchdog]")
        }
        None => "another process: stop it, or configure another device under [watchdog]".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_watchdog_is_refused_in_words() {
        let mut device = Device::new(Path::new("/dev/no-such-watchdog"), 2);
        let missing = device.start().unwrap_err().to_string();
        assert!(missing.contains("modprobe softdog"), "{missing}");
        device.stop().unwrap();
        // A device that takes bytes and knows no such question.
        let mut device = Device::new(Path::new("/dev/null"), 2);
        let why = device.start().unwrap_err().to_string();
        assert!(why.contains("cannot ask what it is"), "{why}");
    }

    #[test]
    fn a_bmc_can_more_than_it_says() {
        let wanted = sys::SETTIMEOUT | sys::MAGICCLOSE;
        assert_eq!(abilities(0, "IPMI") & wanted, wanted);
        assert_eq!(abilities(sys::SETTIMEOUT, "Software Watchdog"), sys::SETTIMEOUT);
    }

    #[test]
    fn advice_names_the_margin_that_is_missing() {
        let (path, identity) = ("/dev/watchdog".into(), "iTCO".into());
        let e = WatchdogError::TooLong { path, identity, wanted: 2, real: 30 };
        assert!(e.to_string().contains("by 28000 ms"), "{e}");
    }
}
