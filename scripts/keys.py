#!/usr/bin/env python3
"""Measures what many keys cost: memory, restarts, and how soon a wiped machine serves.

    scripts/keys.py [--keys 1000000] [--value-bytes 128] [--overwrite-s 60]

It runs `cargo compare --store` and `cargo compare --overwritten` for paxosd alone. It needs a
release build, or another program in PAXOSD_BIN. COMPARE_BIN names a `compare` that is already
built.
"""

import argparse
import math
import os
import subprocess
import sys

#: The overwriting reports memory and disk once in each period.
PERIODS_MAX = 10


def main() -> None:
    """Translates the options, and runs both measurements."""
    parser = argparse.ArgumentParser(description="Measures what many keys cost")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=128)
    parser.add_argument("--overwrite-s", type=float, default=60)
    options = parser.parse_args()
    paxosd = os.environ.get("PAXOSD_BIN", "target/release/paxosd")
    built = os.environ.get("COMPARE_BIN")
    compare = [built] if built else ["cargo", "compare"]
    compare += ["--only=paxosd", f"--paxosd={paxosd}", f"--value-bytes={options.value_bytes}"]

    def run(*arguments: str) -> None:
        if code := subprocess.call([*compare, *arguments]):
            sys.exit(code)

    run(f"--store={options.keys}")
    if options.overwrite_s > 0:
        seconds = math.ceil(options.overwrite_s / PERIODS_MAX)
        periods = math.ceil(options.overwrite_s / seconds)
        run(f"--overwritten={options.keys}", f"--periods={periods}", f"--period-seconds={seconds}")


if __name__ == "__main__":
    main()
