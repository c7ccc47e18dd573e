#!/usr/bin/env python3
"""Holds back each packet that leaves a TAP device, and then lets it come in there.

    delay.py DEVICE MILLISECONDS

It does the job of netem, which not every kernel has.
"""

import fcntl
import os
import select
import struct
import sys
import time
from collections import deque

TUNSETIFF = 0x400454CA
SIOCGIFHWADDR = 0x8927
TAP_WITHOUT_HEADER = 0x1002


def main(device: str, seconds: float) -> None:
    tap = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", device.encode(), TAP_WITHOUT_HEADER))
    address = fcntl.ioctl(tap, SIOCGIFHWADDR, bytes(40))[18:24]
    held: deque[tuple[float, bytes]] = deque()
    while True:
        timeout = max(0, held[0][0] - time.monotonic()) if held else None
        if select.select([tap], [], [], timeout)[0]:
            held.append((time.monotonic() + seconds, os.read(tap, 1 << 16)))
        while held and held[0][0] <= time.monotonic():
            os.write(tap, address + held.popleft()[1][len(address) :])


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]) / 1000)
