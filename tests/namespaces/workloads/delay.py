"""Returns each packet of the interface 'line' after 20 ms. The lab's kernel has no netem."""

import collections
import fcntl
import os
import select
import struct
import time

TUNSETIFF, TUN_WITHOUT_HEADER = 0x400454CA, 0x1001
line = os.open("/dev/net/tun", os.O_RDWR)
fcntl.ioctl(line, TUNSETIFF, struct.pack("16sH22x", b"line", TUN_WITHOUT_HEADER))
waiting: collections.deque[tuple[float, bytes]] = collections.deque()
while True:
    if select.select([line], [], [], max(0, waiting[0][0] - time.monotonic()) if waiting else None)[0]:
        waiting.append((time.monotonic() + 0.02, os.read(line, 65536)))
    while waiting and waiting[0][0] <= time.monotonic():
        os.write(line, waiting.popleft()[1])
