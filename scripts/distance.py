#!/usr/bin/env python3
"""Measures puts and gets when bytes between three machines take a millisecond.

    scripts/distance.py [--delay-ms 1] [--writes 500] [--rounds 5] [--value-bytes 128]

It runs `cargo compare --distance`. It needs etcd, strace, and a release build or another program in
PAXOSD_BIN. COMPARE_BIN names a `compare` that is already built.
"""

import argparse
import os


def main() -> None:
    """Translates the options."""
    parser = argparse.ArgumentParser(description="Measures calls between distant machines")
    parser.add_argument("--delay-ms", type=float, default=1)
    parser.add_argument("--writes", type=int, default=500)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--value-bytes", type=int, default=128)
    options = parser.parse_args()
    built = os.environ.get("COMPARE_BIN")
    command = [
        *([built] if built else ["cargo", "compare"]),
        f"--paxosd={os.environ.get('PAXOSD_BIN', 'target/release/paxosd')}",
        f"--distance={2 * options.delay_ms}",
        f"--lone-puts={options.writes}",
        f"--rounds={options.rounds}",
        f"--put-bytes={options.value_bytes}",
    ]
    os.execvp(command[0], command)


if __name__ == "__main__":
    main()
