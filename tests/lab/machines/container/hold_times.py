"""Prints the milliseconds from a hold's first act until all units are frozen, and until all are filtered."""

import ctypes
import glob
import os
import select
import socket
import struct
import time
from pathlib import Path

IN_MODIFY = 2
NETLINK_NETFILTER = 12
NFTABLES_GROUP = 1 << 6
SO_RCVBUFFORCE = 33


def main() -> None:
    os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(50))
    libc = ctypes.CDLL(None)
    freezes = libc.inotify_init()
    cgroups = [Path("/run/wolfpack/cgroup").read_text(), *glob.glob("/sys/fs/cgroup/system.slice/*/many@*")]
    left = {libc.inotify_add_watch(freezes, f"{path}/cgroup.freeze".encode(), IN_MODIFY) for path in cgroups}
    rules = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
    rules.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 1 << 24)
    rules.bind((0, NFTABLES_GROUP))
    select.select([freezes], [], [])
    began = time.monotonic()
    while left:
        left -= {event[0] for event in struct.iter_unpack("iIII", os.read(freezes, 1 << 16))}
    frozen, count = time.monotonic(), 0
    while count < 2 * len(cgroups):
        count += rules.recv(1 << 16).count(b"socket\0")
    filtered = time.monotonic()
    print(f"{len(cgroups) - 1} units: frozen {(frozen - began) * 1e3:.1f}, filtered {(filtered - began) * 1e3:.1f}")


main()
