//! Checks that the guard can use the configured watchdog timer, and that the timer will still exist
//! after a reboot. Only the kernel's files are read, because opening the device would start it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use wolfpack_host::units::Unit;
use wolfpack_types::config::Watchdog;

use super::{Finding, Topic};

const WATCHDOG: Topic = Topic("Watchdog timer");

/// How softdog names itself.
const SOFTDOG: &str = "Software Watchdog";
const DEFAULT: &str = "/dev/watchdog";
/// What the driver of a BMC's timer, which has no place among the others, says of itself.
const BMC: &str = "/sys/module/ipmi_watchdog/parameters";

/// Where files of settings are; one replaces that of the same name in those before.
const SETTINGS: [&str; 5] = ["/lib", "/usr/lib", "/usr/local/lib", "/run", "/etc"];
/// Additions to the unit of the guard.
const GUARD: &str = "systemd/system/wolfpack-guard.service.d";

/// `root`: the machine's directory. `configured`: the timer of this node, if it is to use one. `systemd`: what that
/// says of its own use of a timer.
pub(super) fn all(root: &Path, configured: Option<&Watchdog>, systemd: &Unit) -> Vec<Finding> {
    let Some(configured) = configured else { return vec![unused(root)] };
    let device = configured.device.display();
    let timer = Timer::of(root, &configured.device);
    if !below(root, &configured.device).exists() {
        let what = format!("{device} is missing: the guard does not start with this [watchdog]");
        let advice = format!(
            "load the driver of the board's timer. If there is none, {}, then 'systemctl restart wolfpack-guard'",
            load("softdog")
        );
        return vec![WATCHDOG.bad(what, advice)];
    }
    let mut found = Vec::new();
    if ["1", "Y"].contains(&timer.says("nowayout").as_str()) {
        found.push(WATCHDOG.bad(
            format!("{device} cannot be disarmed, so the guard refuses it"),
            "load its driver without nowayout=1",
        ));
    }
    let wanted = configured.timeout.as_secs();
    if let Some(least) = timer.says("min_timeout").parse::<u64>().ok().filter(|s| *s > wanted) {
        found.push(WATCHDOG.bad(
            format!("{device} counts {least} s or more, but lease and margin allow {wanted} s"),
            format!("raise margin_ms under [times] by {} on all nodes", (least - wanted) * 1000),
        ));
    }
    if is_taken(systemd, &configured.device) {
        found.push(WATCHDOG.bad(
            format!("systemd uses {device} too, so the guard cannot open it"),
            "write '[Manager]' and 'RuntimeWatchdogSec=0' to /etc/systemd/system.conf.d/wolfpack.conf, and run \
             'systemctl daemon-reexec'",
        ));
    }
    if let Some(driver) = timer.driver(root).filter(|driver| !is_loaded_at_boot(root, driver)) {
        found.push(WATCHDOG.warning(
            format!("{driver} is not loaded at boot: after a reboot the guard does not start"),
            load(&driver),
        ));
    }
    if found.is_empty() {
        found.push(WATCHDOG.good(format!("the guard can use {device}{}", timer.in_brackets())));
    }
    found
}

fn unused(root: &Path) -> Finding {
    if below(root, DEFAULT).exists() {
        let name = Timer::of(root, Path::new(DEFAULT)).in_brackets();
        return WATCHDOG.good(format!("there is one{name}; to use it, configure [watchdog]"));
    }
    WATCHDOG.warning(
        "there is none: only systemd can stop a guard that hangs",
        "load the driver of the board's timer, or run 'modprobe softdog'; then configure [watchdog]",
    )
}

/// By the guard itself, because distributions keep `modules-load.d` from loading such drivers.
fn load(driver: &str) -> String {
    format!(
        "write '[Service]' and 'ExecStartPre=modprobe {driver}' to /etc/{GUARD}/watchdog.conf, and run 'systemctl \
         daemon-reload'"
    )
}

fn below(root: &Path, path: impl AsRef<Path>) -> PathBuf {
    let path = path.as_ref();
    root.join(path.strip_prefix("/").unwrap_or(path))
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

/// What the kernel says of a timer.
struct Timer(PathBuf);

impl Timer {
    fn of(root: &Path, device: &Path) -> Self {
        let one = below(root, "/sys/class/watchdog").join(number(device));
        Self(if one.exists() { one } else { below(root, BMC) })
    }

    fn says(&self, attribute: &str) -> String {
        read(&self.0.join(attribute))
    }

    fn in_brackets(&self) -> String {
        Some(self.says("identity"))
            .filter(|name| !name.is_empty())
            .map(|name| format!(" ({name})"))
            .unwrap_or_default()
    }

    /// The module that it needs; none if its driver is in the kernel.
    fn driver(&self, root: &Path) -> Option<String> {
        let behind = fs::read_link(self.0.join("device/driver/module")).ok();
        let name = match behind.as_deref().and_then(Path::file_name) {
            Some(name) => name.to_string_lossy().into_owned(),
            None if self.says("identity") == SOFTDOG => "softdog".into(),
            None => return None,
        };
        below(root, "/sys/module").join(&name).join("initstate").exists().then_some(name)
    }
}

/// `/dev/watchdog` is another name of the first one.
fn number(device: &Path) -> String {
    let name = device.file_name().unwrap_or_default().to_string_lossy();
    if name == "watchdog" { "watchdog0".into() } else { name.into_owned() }
}

fn is_taken(systemd: &Unit, device: &Path) -> bool {
    let its = Some(systemd.get("WatchdogDevice")).filter(|its| !its.is_empty());
    !["", "0"].contains(&systemd.get("RuntimeWatchdogUSec"))
        && number(Path::new(its.unwrap_or(DEFAULT))) == number(device)
}

/// Whether a file of this kind has a line for which this holds.
fn is_set(root: &Path, kind: &str, holds: impl Fn(&str) -> bool) -> bool {
    let mut files: BTreeMap<OsString, PathBuf> = BTreeMap::new();
    for place in SETTINGS {
        let all = fs::read_dir(below(root, place).join(kind)).into_iter().flatten().flatten();
        files.extend(all.map(|file| (file.file_name(), file.path())));
    }
    let mut files =
        files.into_values().filter(|path| path.extension().is_some_and(|e| e == "conf"));
    files.any(|file| read(&file).lines().any(|line| holds(line.trim())))
}

/// Hardware that is found has its driver loaded, unless that is on a blacklist; which counts for `modules-load.d`, too.
fn is_loaded_at_boot(root: &Path, driver: &str) -> bool {
    let same = |name: &str| name.replace('-', "_") == driver.replace('-', "_");
    let blacklisted = |line: &str| line.strip_prefix("blacklist ").is_some_and(|m| same(m.trim()));
    let by_guard = |line: &str| {
        let started = line.strip_prefix("ExecStartPre=");
        started.is_some_and(|l| l.contains("modprobe") && l.split_whitespace().any(same))
    };
    let listed = driver != "softdog"
        || is_set(root, "modules-load.d", same)
        || read(&below(root, "/etc/modules")).lines().any(|line| same(line.trim()));
    is_set(root, GUARD, by_guard) || listed && !is_set(root, "modprobe.d", blacklisted)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::time::Duration;

    use super::super::Grade;
    use super::*;

    /// A machine in a directory.
    struct Machine {
        root: PathBuf,
        systemd: &'static str,
    }

    impl Machine {
        fn new(name: &str) -> Self {
            let dir = format!("wolfpack-watchdog-{name}-{}", std::process::id());
            Self { root: std::env::temp_dir().join(dir), systemd: "RuntimeWatchdogUSec=0\n" }
        }

        fn has(&self, path: &str, text: &str) {
            let path = below(&self.root, path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }

        #[track_caller]
        fn must(&self, device: &str, grade: Grade, part: &str) {
            let watchdog = Watchdog { device: device.into(), timeout: Duration::from_secs(2) };
            let found = all(&self.root, Some(&watchdog), &Unit::parse(self.systemd));
            let right = |f: &Finding| {
                f.grade == grade && (f.what.contains(part) || f.advice.contains(part))
            };
            assert!(found.len() == 1 && right(&found[0]), "{part}: {found:?}");
        }
    }

    impl Drop for Machine {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.root);
        }
    }

    #[test]
    fn a_timer_that_the_guard_could_not_use_is_named_with_the_remedy() {
        let machine = Machine::new("hardware");
        machine.must(DEFAULT, Grade::Bad, "modprobe softdog");
        assert_eq!(all(&machine.root, None, &Unit::default())[0].grade, Grade::Warning);
        machine.has("/dev/watchdog", "");
        // That of a BMC.
        machine.must(DEFAULT, Grade::Good, "can use");
        machine.has("/sys/module/ipmi_watchdog/parameters/nowayout", "Y\n");
        machine.must(DEFAULT, Grade::Bad, "without nowayout=1");
        machine.has("/sys/class/watchdog/watchdog0/identity", "iTCO_wdt\n");
        machine.must(DEFAULT, Grade::Good, "(iTCO_wdt)");
        assert!(
            all(&machine.root, None, &Unit::default())[0].what.contains("configure [watchdog]")
        );
        machine.has("/sys/class/watchdog/watchdog0/min_timeout", "4\n");
        machine.must(DEFAULT, Grade::Bad, "margin_ms under [times] by 2000");
        machine.has("/sys/class/watchdog/watchdog0/min_timeout", "1\n");
        machine.has("/sys/class/watchdog/watchdog0/nowayout", "1\n");
        machine.must(DEFAULT, Grade::Bad, "without nowayout=1");
    }

    #[test]
    fn a_timer_that_systemd_feeds_is_not_free() {
        let mut machine = Machine::new("systemd");
        machine.has("/dev/watchdog", "");
        machine.has("/dev/watchdog1", "");
        machine.must(DEFAULT, Grade::Good, "can use");
        machine.systemd = "RuntimeWatchdogUSec=30s\n";
        machine.must(DEFAULT, Grade::Bad, "RuntimeWatchdogSec=0");
        machine.must("/dev/watchdog1", Grade::Good, "can use");
        machine.systemd = "RuntimeWatchdogUSec=30s\nWatchdogDevice=/dev/watchdog1\n";
        machine.must(DEFAULT, Grade::Good, "can use");
        machine.must("/dev/watchdog1", Grade::Bad, "systemd uses /dev/watchdog1");
        machine.systemd = "";
        machine.must("/dev/watchdog1", Grade::Good, "can use");
    }

    #[test]
    fn its_driver_must_come_back_after_a_reboot() {
        let machine = Machine::new("softdog");
        machine.has("/dev/watchdog0", "");
        machine.has("/sys/class/watchdog/watchdog0/identity", "Software Watchdog\n");
        machine.must("/dev/watchdog0", Grade::Good, "Software");
        machine.has("/sys/module/softdog/initstate", "live\n");
        machine.must("/dev/watchdog0", Grade::Warning, "ExecStartPre=modprobe softdog");
        machine.has("/etc/modules-load.d/own.conf", "# timers\nsoftdog\n");
        machine.must("/dev/watchdog0", Grade::Good, "Software");
        // As Ubuntu has it.
        machine.has("/lib/modprobe.d/blacklist_linux.conf", "blacklist smsc\nblacklist softdog\n");
        machine.must("/dev/watchdog0", Grade::Warning, "not loaded at boot");
        machine.has("/etc/modprobe.d/blacklist_linux.conf", "# in its place\n");
        machine.must("/dev/watchdog0", Grade::Good, "Software");
    }

    #[test]
    fn the_guard_may_load_a_driver_that_the_distribution_does_not_want() {
        let machine = Machine::new("blacklist");
        machine.has("/dev/watchdog0", "");
        machine.has("/sys/class/watchdog/watchdog0/device/driver/bind", "");
        let link = below(&machine.root, "/sys/class/watchdog/watchdog0/device/driver/module");
        symlink("../../../module/iTCO_wdt", link).unwrap();
        machine.has("/sys/module/iTCO_wdt/initstate", "live\n");
        machine.must("/dev/watchdog0", Grade::Good, "can use");
        machine.has("/usr/lib/modprobe.d/timers.conf", "blacklist iTCO-wdt\n");
        machine.must("/dev/watchdog0", Grade::Warning, "ExecStartPre=modprobe iTCO_wdt");
        let file = format!("/etc/{GUARD}/watchdog.conf");
        machine.has(&file, "[Service]\nExecStartPre=modprobe iTCO_wdt\n");
        machine.must("/dev/watchdog0", Grade::Good, "can use");
    }
}
