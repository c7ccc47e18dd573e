#!/usr/bin/env python3
"""Checks that the crates still export all that the last release did, with cargo-semver-checks.

An exported type may gain a field or a variant if the newest section of exported.md names it, as
`Type::name`. The position of a variant is no promise. Any other change fails.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

RELEASE = "30bc9f6"
CRATES = {"paxosd-core": "crates/core", "paxosd-client": "crates/client", "paxosd": "src"}
ROOT = Path(__file__).resolve().parent.parent
CACHE = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "paxosd"
TOOL_VERSION = "0.51.0"
TOOL = CACHE / f"semver-checks-{TOOL_VERSION}" / "bin" / "cargo-semver-checks"

ADDITIONS = {
    "constructible_struct_adds_field",
    "enum_struct_variant_field_added",
    "enum_variant_added",
}
POSITIONS = {"enum_no_repr_variant_discriminant_changed"}


def describe(source: Path, crate: str, file: Path) -> None:
    """Lets rustdoc write the items of a crate in the tree `source` into `file`."""
    # With RUSTC_BOOTSTRAP, cargo would build the dependencies of the tests again.
    target = ROOT / "target" / "exported"
    command = ["cargo", "rustdoc", "--locked", "--lib", "-p", crate, "--target-dir", str(target)]
    command += ["--", "-Zunstable-options", "--output-format=json", "--cap-lints=allow"]
    command += ["--document-private-items", "--document-hidden-items"]
    name = crate.replace("-", "_")
    subprocess.run(command, cwd=source, env=os.environ | {"RUSTC_BOOTSTRAP": name}, check=True)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes((target / "doc" / f"{name}.json").read_bytes())


def released(crate: str) -> Path:
    """The items of the released crate. They are made once for each compiler."""
    compiler = subprocess.check_output(["rustc", "--version"], text=True).split()[1]
    file = CACHE / "released" / RELEASE / f"{crate}-{compiler}.json"
    if not file.exists():
        with tempfile.TemporaryDirectory() as folder:
            archive = subprocess.check_output(["git", "archive", RELEASE], cwd=ROOT)
            subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
            describe(Path(folder), crate, file)
    return file


def breaks(crate: str, additions: str) -> list[str]:
    """The changes of a crate that the rule does not allow."""
    before, now = released(crate), ROOT / "target" / "exported" / f"{crate}.json"
    describe(ROOT, crate, now)
    command = [str(TOOL), "semver-checks", "--release-type", "minor", "--color", "never"]
    command += ["--baseline-rustdoc", str(before), "--current-rustdoc", str(now)]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    pattern = r"--- failure (\w+):.*?Failed in:\n((?:  [^\n]*\n)+)"
    failures: list[tuple[str, str]] = re.findall(pattern, done.stdout, re.DOTALL)
    if done.returncode != 0 and not failures:
        sys.exit(f"cargo-semver-checks could not check {crate}")
    found = set()
    for lint, lines in failures:
        for line in lines.splitlines():
            words = re.sub(r"(\w+) of variant (\S+)", r"\2::\1", line).split()
            item = re.sub(r"[.:]+", "::", words[1])
            if lint not in POSITIONS and not (lint in ADDITIONS and f"`{item}`" in additions):
                found.add(f"{crate}: {lint}:{line}")
    return sorted(found)


def main() -> None:
    """Installs the tool if it is missing, and prints what has changed."""
    if not TOOL.exists():
        install = ["cargo", "install", "--locked", "--debug", "--config", "profile.dev.debug=false"]
        install += ["--root", str(TOOL.parents[1]), f"cargo-semver-checks@{TOOL_VERSION}"]
        subprocess.run(install, check=True)
    additions = (ROOT / "tests" / "exported.md").read_text().split("\n## ")[1]
    listing = ["git", "ls-tree", "--name-only", RELEASE, *CRATES.values()]
    folders = subprocess.check_output(listing, cwd=ROOT, text=True).split()
    # A crate makes promises from its first release on.
    crates = [crate for crate, folder in CRATES.items() if folder in folders]
    if found := [line for crate in crates for line in breaks(crate, additions)]:
        sys.exit("\n".join(found))
    print(f"These export all that {RELEASE} did: {', '.join(crates)}.")


if __name__ == "__main__":
    main()
