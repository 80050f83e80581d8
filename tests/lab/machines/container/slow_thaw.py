"""On a held node: makes the guard kill part.service while systemd is thawing that unit.

A thaw of main.service ends the hold. The guard is paused just before its kill, and then systemd
thaws part.service. The kernel reports changes of a control group at most every 10 ms, and a process
that enters a frozen one is such a change. So the end of the thaw reaches systemd after the death.
"""

import contextlib
import ctypes
import os
import signal
import subprocess
import time
from pathlib import Path

CGROUP = Path("/sys/fs/cgroup/system.slice/part.service")
PERMITS = Path("/run/wolfpack/units.held")
# systemctl would take too long to start.
systemd = ctypes.CDLL("libsystemd.so.0")
bus = ctypes.c_void_p()


def send(method: bytes, unit: bytes) -> None:
    name = b"org.freedesktop.systemd1"
    where = (name, b"/org/freedesktop/systemd1", name + b".Manager")
    systemd.sd_bus_call_method_async(bus, None, *where, method, None, None, b"s", unit)
    systemd.sd_bus_flush(bus)


def output(command: str) -> list[int]:
    return [int(word) for word in subprocess.check_output(command, shell=True).split()]


systemd.sd_bus_open_system(ctypes.byref(bus))
send(b"GetUnit", b"part.service")
[guard] = output("systemctl show -P MainPID wolfpack-guard")
newcomer = subprocess.Popen(["sleep", "1"])
servers = [1, *output("pidof dbus-daemon")]
# Above the guard's priority, so that each of them acts at once.
for pid in [*servers, *output(f"cat {CGROUP}/wolfpack-held/cgroup.procs"), newcomer.pid, 0]:
    os.sched_setscheduler(pid, os.SCHED_FIFO | os.SCHED_RESET_ON_FORK, os.sched_param(50))

send(b"ThawUnit", b"main.service")
while (PERMITS / "part.service").exists():
    time.sleep(0.00005)
os.kill(guard, signal.SIGSTOP)
time.sleep(0.02)
# The guard may have been too quick, and the control group gone.
with contextlib.suppress(OSError):
    (CGROUP / "cgroup.procs").write_text(str(newcomer.pid))
time.sleep(0.001)
send(b"ThawUnit", b"part.service")
time.sleep(0.002)
os.kill(guard, signal.SIGCONT)
time.sleep(0.1)
for pid in servers:
    os.sched_setscheduler(pid, os.SCHED_OTHER, os.sched_param(0))
