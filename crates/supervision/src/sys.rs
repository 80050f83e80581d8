//! System calls that have no safe wrapper elsewhere: pidfds, a child's set-up between fork and
//! exec, and the handler for fatal signals.

mod birth;

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::os::unix::thread::JoinHandleExt;
use std::process::Command;
use std::sync::atomic::{AtomicPtr, AtomicU64, Ordering};
use std::thread::JoinHandle;

use nix::sys::signal::Signal;

/// A descriptor of a process: readable when it has ended, and never another's.
///
/// # Errors
/// The process is gone (`ESRCH`), or the kernel gives no descriptor.
pub fn pidfd_open(pid: i32) -> io::Result<OwnedFd> {
    // SAFETY: takes two integers and returns a new descriptor or -1.
    let fd = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) };
    let fd = RawFd::try_from(fd).map_err(|_| io::Error::other("no descriptor number"))?;
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the kernel has just made it for this process.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Sends a signal to exactly the process of the descriptor.
///
/// # Errors
/// It is gone (`ESRCH`), or may not be signalled.
pub fn pidfd_send_signal(fd: BorrowedFd<'_>, signal: Signal) -> io::Result<()> {
    let raw = fd.as_raw_fd();
    let signal = signal as i32;
    let no_info = std::ptr::null::<libc::siginfo_t>();
    // SAFETY: a valid descriptor, a signal number, no siginfo (the kernel fills it in), no flags.
    let result = unsafe { libc::syscall(libc::SYS_pidfd_send_signal, raw, signal, no_info, 0) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Where the descriptors of a monitor are, in its process.
pub const INHERITED_FIRST: RawFd = 3;

/// Makes a monitor's command inherit `fds` as descriptors 3, 4, ..., die with its parent thread,
/// stand in a process group of its own, and join a cgroup (`procs`: its opened `cgroup.procs`).
pub fn prepare_monitor(command: &mut Command, fds: &[OwnedFd], procs: Option<&OwnedFd>) {
    let fds: Vec<RawFd> = fds.iter().map(AsRawFd::as_raw_fd).collect();
    let highest = INHERITED_FIRST + RawFd::try_from(fds.len()).expect("a handful");
    assert!(fds.iter().all(|&fd| fd >= highest), "dup2 must not overwrite one of them");
    let procs = procs.map(AsRawFd::as_raw_fd);
    let parent = std::process::id();
    let between = move || {
        // SAFETY: prctl, setpgid, getppid, dup2 and write are async-signal-safe and take integers
        // (write: a static string); nothing is allocated between fork and exec.
        unsafe {
            if libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) != 0 {
                return Err(io::Error::last_os_error());
            }
            // The parent may have died before the line above.
            if u32::try_from(libc::getppid()) != Ok(parent) {
                return Err(io::Error::from_raw_os_error(libc::ECHILD));
            }
            libc::setpgid(0, 0);
            mortal();
            join_cgroup(procs)?;
            for (target, &fd) in (INHERITED_FIRST..).zip(&fds) {
                if libc::dup2(fd, target) < 0 {
                    return Err(io::Error::last_os_error());
                }
            }
        }
        Ok(())
    };
    // SAFETY: the closure does only what is allowed between fork and exec (see above).
    unsafe { command.pre_exec(between) };
}

/// Where an application begins.
#[derive(Debug, Default)]
pub(crate) struct Home {
    /// The opened directory of its cgroup, its opened `cgroup.procs`, and where the number of the
    /// process is written if it is not the one that was spawned.
    pub cgroup: Option<(OwnedFd, OwnedFd, OwnedFd)>,
    /// `cgroup.procs` of others to join.
    pub others: Vec<OwnedFd>,
    /// Without a cgroup: the soft limit of file locks by which it is recognised.
    pub(crate) brand: Option<libc::rlim_t>,
    /// The timer slack by which it is recognised outside its cgroup.
    pub tag: Option<libc::c_ulong>,
}

/// Makes an application's command start in a session of its own and in a cgroup. It does not die
/// with its monitor: a monitor that crashes must not take the application with it.
pub(crate) fn prepare_application(command: &mut Command, home: &Home, sandbox: Sandbox) {
    let procs: Vec<RawFd> = home.others.iter().map(AsRawFd::as_raw_fd).collect();
    let own = home.cgroup.as_ref();
    let brand = home.brand;
    let tag = home.tag;
    let own = own.map(|(d, p, t)| (d.as_raw_fd(), p.as_raw_fd(), t.as_raw_fd()));
    let between = move || {
        // SAFETY: setsid and all that follows are async-signal-safe; nothing is allocated.
        unsafe {
            if let Some((dir, procs, tell)) = own
                && !birth::be_born_into(dir, tell)?
            {
                join_cgroup(Some(procs))?;
            }
            if libc::setsid() < 0 {
                return Err(io::Error::last_os_error());
            }
            restore_nofile();
            if let Some(slack) = tag {
                libc::prctl(libc::PR_SET_TIMERSLACK, slack);
            }
            if let Some(rlim_cur) = brand {
                // It fails only below a lowered hard limit, without privileges. The mark remains.
                let limit = libc::rlimit { rlim_cur, rlim_max: libc::RLIM_INFINITY };
                libc::setrlimit(libc::RLIMIT_LOCKS, &raw const limit);
            }
            unblock_signals()?;
            for &fd in &procs {
                join_cgroup(Some(fd))?;
            }
            sandbox.enter()
        }
    };
    // SAFETY: the closure does only what is allowed between fork and exec (see above).
    unsafe { command.pre_exec(between) };
}

/// Makes the command of a disk's tool die with the thread that starts it, and hear signals.
pub(crate) fn prepare_tool(command: &mut Command) -> &mut Command {
    let parent = std::process::id();
    let between = move || {
        // SAFETY: prctl, getppid and sigprocmask are async-signal-safe; nothing is allocated.
        unsafe {
            if libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) != 0 {
                return Err(io::Error::last_os_error());
            }
            // The parent may have died before the line above.
            if u32::try_from(libc::getppid()) != Ok(parent) {
                return Err(io::Error::from_raw_os_error(libc::ECHILD));
            }
            unblock_signals()
        }
    };
    // SAFETY: the closure does only what is allowed between fork and exec (see above).
    unsafe { command.pre_exec(between) }
}

/// What an application may not do, as the child needs it between fork and exec.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sandbox {
    pub(crate) no_new_privileges: bool,
    pub(crate) private_tmp: bool,
    pub(crate) read_only_system: bool,
    /// User, group, and all its groups.
    pub user: Option<(libc::uid_t, libc::gid_t, Vec<libc::gid_t>)>,
}

/// As the kernel's `struct mount_attr` (mount_setattr(2)).
#[repr(C)]
struct MountAttributes {
    set: u64,
    clear: u64,
    propagation: u64,
    userns_fd: u64,
}

fn checked(result: libc::c_int) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

impl Sandbox {
    /// # Safety
    /// Only system calls are made (async-signal-safe); there is nothing for the caller to uphold.
    unsafe fn enter(&self) -> io::Result<()> {
        // SAFETY: static strings and memory of this frame; the lists were made before the fork.
        unsafe {
            if self.private_tmp || self.read_only_system {
                checked(libc::unshare(libc::CLONE_NEWNS))?;
                // What is mounted later (a disk of the group) is seen; what is mounted here is not.
                let flags = libc::MS_REC | libc::MS_SLAVE;
                let none = std::ptr::null();
                let nothing = std::ptr::null();
                checked(libc::mount(none, c"/".as_ptr(), none, flags, nothing))?;
            }
            if self.private_tmp {
                for path in [c"/tmp", c"/var/tmp"] {
                    let tmpfs = c"tmpfs".as_ptr();
                    let flags = libc::MS_NOSUID | libc::MS_NODEV;
                    let mode = c"mode=1777".as_ptr().cast();
                    checked(libc::mount(tmpfs, path.as_ptr(), tmpfs, flags, mode))?;
                }
            }
            if self.read_only_system {
                for path in [c"/usr", c"/boot", c"/etc"] {
                    read_only(path)?;
                }
            }
            if let Some((user, group, groups)) = &self.user {
                checked(libc::setgroups(groups.len(), groups.as_ptr()))?;
                checked(libc::setresgid(*group, *group, *group))?;
                checked(libc::setresuid(*user, *user, *user))?;
            }
            if self.no_new_privileges {
                checked(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64))?;
            }
        }
        Ok(())
    }
}

/// A directory and all below it, read-only in this mount namespace.
///
/// # Safety
/// Only system calls are made; there is nothing for the caller to uphold.
unsafe fn read_only(path: &std::ffi::CStr) -> io::Result<()> {
    const AT_RECURSIVE: libc::c_int = 0x8000;
    const MOUNT_ATTR_RDONLY: u64 = 1;
    // SAFETY: static strings; the structure is of this frame, with its size given.
    unsafe {
        let none = std::ptr::null();
        let nothing = std::ptr::null();
        let flags = libc::MS_BIND | libc::MS_REC;
        if libc::mount(path.as_ptr(), path.as_ptr(), none, flags, nothing) != 0 {
            let e = io::Error::last_os_error();
            // Not there: nothing to protect.
            return if e.raw_os_error() == Some(libc::ENOENT) { Ok(()) } else { Err(e) };
        }
        let attributes =
            MountAttributes { set: MOUNT_ATTR_RDONLY, clear: 0, propagation: 0, userns_fd: 0 };
        let done = libc::syscall(
            libc::SYS_mount_setattr,
            libc::AT_FDCWD,
            path.as_ptr(),
            AT_RECURSIVE,
            &raw const attributes,
            size_of::<MountAttributes>(),
        );
        if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
}

/// Between fork and exec: what the guard starts is not protected from the OOM killer as the guard
/// is. An error leaves the protection, which harms less than not starting.
///
/// # Safety
/// Only async-signal-safe calls are made; there is nothing for the caller to uphold.
unsafe fn mortal() {
    // SAFETY: static strings; the descriptor is this function's own.
    unsafe {
        let fd = libc::open(c"/proc/self/oom_score_adj".as_ptr(), libc::O_WRONLY | libc::O_CLOEXEC);
        if fd >= 0 {
            libc::write(fd, c"0".as_ptr().cast(), 1);
            libc::close(fd);
        }
    }
}

/// Between fork and exec: no signal is blocked. The guard receives its signals as data and blocks
/// them; an application that inherits that never hears SIGTERM.
///
/// # Safety
/// Only async-signal-safe calls are made; there is nothing for the caller to uphold.
unsafe fn unblock_signals() -> io::Result<()> {
    // SAFETY: a zeroed set is storage for sigemptyset, which makes it valid.
    let result = unsafe {
        let mut none: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut none);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const none, std::ptr::null_mut())
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Between fork and exec: moves the caller into the cgroup.
///
/// # Safety
/// Only async-signal-safe calls are made; there is nothing for the caller to uphold.
unsafe fn join_cgroup(procs: Option<RawFd>) -> io::Result<()> {
    if let Some(fd) = procs {
        // SAFETY: a static string of one byte; "0" means the writer itself.
        if unsafe { libc::write(fd, c"0".as_ptr().cast(), 1) } != 1 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// A copy of a descriptor with a number of at least `least`, closed at exec.
///
/// # Errors
/// Too many open files.
pub fn copy_above(fd: BorrowedFd<'_>, least: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: a valid descriptor and a number; returns a new descriptor or -1.
    let copy = unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_DUPFD_CLOEXEC, least) };
    if copy < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the kernel has just made it for this process.
    Ok(unsafe { OwnedFd::from_raw_fd(copy) })
}

/// Takes over a descriptor that the parent process has put at a fixed place; once per number.
///
/// # Errors
/// There is no such descriptor.
pub fn inherited(fd: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: F_GETFD on any number is harmless: EBADF if it is not open.
    if unsafe { libc::fcntl(fd, libc::F_GETFD) } < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: it is open, was put there for this process, and its only taker is the start of main.
    let owned = unsafe { OwnedFd::from_raw_fd(fd) };
    // Not for the applications.
    // SAFETY: an open descriptor and a flag.
    if unsafe { libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(owned)
}

/// A monitor of thousands of resources has a few descriptors for each: 65,536, if the kernel allows. What
/// it starts gets the former limit back (programs that close all descriptors up to the limit).
pub fn allow_many_descriptors() {
    // SAFETY: a zeroed rlimit is storage that getrlimit fills; setrlimit reads it.
    unsafe {
        let mut limit: libc::rlimit = std::mem::zeroed();
        if libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) == 0 {
            FORMER_NOFILE.store(limit.rlim_cur, Ordering::Relaxed);
            let most = limit.rlim_max.min((1 << 16).max(limit.rlim_cur));
            limit.rlim_cur = most;
            // Fewer are fewer resources, and what does not fit says so.
            libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit);
        }
    }
}

/// The limit before [`allow_many_descriptors`]; zero: unchanged.
static FORMER_NOFILE: AtomicU64 = AtomicU64::new(0);

/// Between fork and exec: the limit of descriptors is what it was.
///
/// # Safety
/// Only async-signal-safe calls are made; there is nothing for the caller to uphold.
unsafe fn restore_nofile() {
    let former = FORMER_NOFILE.load(Ordering::Relaxed);
    if former != 0 {
        // SAFETY: a zeroed rlimit is storage that getrlimit fills; setrlimit reads it.
        unsafe {
            let mut limit: libc::rlimit = std::mem::zeroed();
            if libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) == 0 {
                limit.rlim_cur = former.min(limit.rlim_max);
                libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit);
            }
        }
    }
}

static CRASH_WORD: AtomicPtr<AtomicU64> = AtomicPtr::new(std::ptr::null_mut());

extern "C" fn on_deadly_signal(signal: libc::c_int) {
    // SAFETY: gettid, signal and raise are async-signal-safe; the word is 'static (see below). The
    // raised signal waits until this handler returns, and then ends the process: a fault would do
    // that by itself when the instruction runs again, but one that was sent or abort() would not.
    unsafe {
        if let Some(word) = CRASH_WORD.load(Ordering::SeqCst).as_ref() {
            let thread = u64::try_from(libc::gettid()).unwrap_or(0);
            let _ = word.compare_exchange(0, thread, Ordering::SeqCst, Ordering::SeqCst);
        }
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
}

/// From now on a thread that gets SIGSEGV, SIGBUS, SIGILL, SIGFPE or SIGABRT leaves its thread id in
/// `word` before the process dies of it.
///
/// # Errors
/// The kernel refuses a handler.
pub fn record_deadly_signals(word: &'static AtomicU64) -> io::Result<()> {
    CRASH_WORD.store(std::ptr::from_ref(word).cast_mut(), Ordering::SeqCst);
    for signal in [libc::SIGSEGV, libc::SIGBUS, libc::SIGILL, libc::SIGFPE, libc::SIGABRT] {
        // SAFETY: a zeroed sigaction is valid; the handler is an extern "C" function that makes
        // async-signal-safe calls only; SA_ONSTACK uses the stack that std gives each thread.
        let result = unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = on_deadly_signal as *const () as libc::sighandler_t;
            action.sa_flags = libc::SA_ONSTACK;
            libc::sigaction(signal, &raw const action, std::ptr::null_mut())
        };
        if result != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

const REALTIME: i32 = libc::SCHED_RR | libc::SCHED_RESET_ON_FORK;

/// SCHED_RR for a thread (0: the caller), not for its children: whoever must act at a lease's end
/// must not wait for a processor.
///
/// # Errors
/// Not permitted (also in a cgroup v1 without real-time budget).
pub fn make_realtime(thread: i32, priority: i32) -> io::Result<()> {
    // SAFETY: a zeroed sched_param is valid; a number that is no thread gives ESRCH.
    let result = unsafe {
        let mut param: libc::sched_param = std::mem::zeroed();
        param.sched_priority = priority;
        libc::sched_setscheduler(thread, REALTIME, &raw const param)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// The same for a thread of this process, which need not have run yet.
///
/// # Errors
/// Not permitted.
pub fn make_thread_realtime<T>(thread: &JoinHandle<T>, priority: i32) -> io::Result<()> {
    // SAFETY: a zeroed sched_param is valid; the handle keeps the thread from being joined or detached.
    let error = unsafe {
        let mut param: libc::sched_param = std::mem::zeroed();
        param.sched_priority = priority;
        libc::pthread_setschedparam(thread.as_pthread_t(), REALTIME, &raw const param)
    };
    if error == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(error)) }
}

/// Ends the real-time priority of the calling thread, which is always permitted.
pub fn make_ordinary() {
    // SAFETY: a zeroed sched_param is valid, and is the only one that this policy takes.
    unsafe {
        let param: libc::sched_param = std::mem::zeroed();
        let policy = libc::SCHED_OTHER | libc::SCHED_RESET_ON_FORK;
        libc::sched_setscheduler(0, policy, &raw const param);
    }
}
