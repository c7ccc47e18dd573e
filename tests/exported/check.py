#!/usr/bin/env python3
"""Checks that the crates still export all that the last release did, with cargo-semver-checks.

Any incompatible change fails, also a new field or variant of an exhaustive type. Only the position
of a variant may change. A renamed item must keep its old name as a hidden alias.

That tool does not follow exports from other crates. So main.rs names each released path,
and the compiler checks it. After a release, the option --write writes that file again.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

RELEASE = "a5c74631"
# The crates that users name. `paxosd` exports the crates of the layers as its modules.
ROOT_CRATES = ["paxosd", "paxosd_core", "paxosd_client"]
LAYERS = ["config", "storage", "etcd", "http", "survey", "node", "api", "cli"]
RELEASED_CRATES = ROOT_CRATES + [f"paxosd_{layer}" for layer in LAYERS]
ROOT = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "paxosd"
TOOL_VERSION = "0.51.0"
TOOL = CACHE / f"semver-checks-{TOOL_VERSION}" / "bin" / "cargo-semver-checks"

POSITIONS = {"enum_no_repr_variant_discriminant_changed"}

# As a variable of cargo, RUSTC_BOOTSTRAP would build the libraries again.
RUSTDOC = """#!/bin/sh
RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Zunstable-options --output-format=json --cap-lints=allow \\
    --document-private-items --document-hidden-items
"""

# What rustdoc says about a crate, or about one of its items.
Json = dict[str, Any]


def describe(cargo: list[str], folder: Path) -> dict[str, Json]:
    """Runs a `cargo doc` that writes into `folder`. Returns the crates by their names."""
    folder.mkdir()
    rustdoc = folder / "rustdoc"
    rustdoc.write_text(RUSTDOC)
    rustdoc.chmod(0o755)
    more = {"RUSTDOC": str(rustdoc), "CARGO_BUILD_BUILD_DIR": str(ROOT / "target")}
    command = [*cargo, "--lib", "--no-deps", "--target-dir", str(folder / "target")]
    subprocess.run(command, cwd=ROOT, env=os.environ | more, check=True)
    return {file.stem: json.loads(file.read_text()) for file in folder.glob("target/doc/*.json")}


def released(folder: Path) -> dict[str, Json]:
    """The released crates. They are described once for each compiler."""
    compiler = subprocess.check_output(["rustc", "--version"], text=True).split()[1]
    file = CACHE / "released" / RELEASE / f"crates-{compiler}.json"
    if not file.exists():
        cargo = ["tests/support/cargo-at.sh", RELEASE, str(folder), "doc"]
        cargo += [f"--package={name.replace('_', '-')}" for name in RELEASED_CRATES]
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(json.dumps(describe(cargo, folder)))
    return dict(json.loads(file.read_text()))


def module_at(crates: dict[str, Json], path: list[str]) -> tuple[Json, Json]:
    """The module that is defined at `path`, after its crate."""
    crate = crates[path[0]]
    paths = crate["paths"].items()
    key = next(key for key, it in paths if it["path"] == path and it["kind"] == "module")
    return crate, crate["index"][key]


def is_hidden(item: Json) -> bool:
    """Whether the item has `#[doc(hidden)]`."""
    return "doc(hidden)" in str(item["attrs"])


def is_alias(item: Json) -> bool:
    """Whether the item is a hidden `pub use New as Old`, which keeps a released name working."""
    export = item["inner"].get("use")
    if export is None or export["is_glob"] or item["visibility"] != "public":
        return False
    return is_hidden(item) and export["name"] != export["source"].split("::")[-1]


def exports(crates: dict[str, Json], path: list[str]) -> dict[tuple[str, bool], list[str]]:
    """What a module exports: each name, whether it is a module, and where it is defined."""
    crate, module = module_at(crates, path)
    named, by_glob = {}, {}
    for key in module["inner"]["module"]["items"]:
        item = crate["index"][str(key)]
        if item["visibility"] != "public" or (is_hidden(item) and not is_alias(item)):
            continue
        export = item["inner"].get("use", item)
        target = crate["paths"][str(export["id"])]
        if export.get("is_glob"):
            by_glob.update(exports(crates, target["path"]))
        else:
            is_module = target["kind"] == "module" and target["path"][0] in crates
            named[export["name"], is_module] = target["path"]
    return by_glob | named


def imports(crates: dict[str, Json], public: str, path: list[str]) -> Iterator[str]:
    """Rust that imports all of the module at `path` and below, by its `public` path."""
    found = sorted(exports(crates, path).items())
    if names := [name for (name, is_module), _ in found if not is_module]:
        yield f"const _: () = {{ use {public}::{{{', '.join(names)}}}; }};"
    elif not found:
        yield f"const _: () = {{ use {public}; }};"
    for (name, is_module), inner in found:
        if is_module:
            yield from imports(crates, f"{public}::{name}", inner)


def released_names(crates: dict[str, Json]) -> str:
    """The text of main.rs."""
    lines = [
        f"//! Every public item of the released commit `{RELEASE}`, by its path there. This file",
        "//! compiles only while all of them are exported. `check.py --write` writes it.",
        '#![expect(deprecated, unused_imports, reason = "the imports are the test")]\n',
        *(line for name in ROOT_CRATES for line in imports(crates, name, [name])),
    ]
    rustfmt = ["rustfmt", "--edition=2024"]
    return subprocess.check_output(rustfmt, input="\n".join(lines), cwd=ROOT, text=True)


def write_with_old_names(crate: Json, file: Path) -> Path:
    """Writes the description of a crate, in which each renamed item has its old name again.

    The tool pairs items by name and skips hidden ones. Without this step, it would report a renamed
    type as missing, and would not compare its fields, variants and methods. The methods of a hidden
    `impl` block are marked as hidden too, because the tool does not always look at their block.
    """
    index = dict(crate["index"])
    for key, item in crate["index"].items():
        if "impl" in item["inner"] and is_hidden(item):
            for method in map(str, item["inner"]["impl"]["items"]):
                index[method] = index[method] | {"attrs": item["attrs"]}
        if is_alias(item):
            export = item["inner"]["use"]
            index[key] = item | {"attrs": []}
            if (target := str(export["id"])) in index:
                index[target] = index[target] | {"name": export["name"]}
    file.write_text(json.dumps(crate | {"index": index}))
    return file


def breaks(crate: str, before: Path, now: Path) -> list[str]:
    """The changes of a crate that the rule does not allow."""
    command = [str(TOOL), "semver-checks", "--release-type", "minor", "--color", "never"]
    command += ["--baseline-rustdoc", str(before), "--current-rustdoc", str(now)]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    pattern = r"--- failure (\w+):.*?Failed in:\n((?:  [^\n]*\n)+)"
    failures: list[tuple[str, str]] = re.findall(pattern, done.stdout, re.DOTALL)
    if done.returncode != 0 and not failures:
        sys.exit(f"cargo-semver-checks could not check {crate}")
    found: set[str] = set()
    for lint, lines in failures:
        if lint not in POSITIONS:
            found.update(f"{crate}: {lint}:{line}" for line in lines.splitlines())
    return sorted(found)


def main(work: Path) -> None:
    """Installs the tool if it is missing, and prints what has changed."""
    before, names = released(work / "before"), Path(__file__).with_name("main.rs")
    if sys.argv[1:] == ["--write"]:
        names.write_text(released_names(before))
        return
    if names.read_text() != released_names(before):
        sys.exit(f"{names} is not that of {RELEASE}: run check.py --write")
    check = ["cargo", "check", "--locked", "--test", "exported"]
    subprocess.run(check, cwd=ROOT, check=True)
    if not TOOL.exists():
        install = ["cargo", "install", "--locked", "--debug", "--config", "profile.dev.debug=false"]
        # Its manifest optimises all libraries even then. That takes longer than it saves.
        install += ["--config", 'profile.dev.package."*".opt-level=0']
        install += ["--root", str(TOOL.parents[1]), f"cargo-semver-checks@{TOOL_VERSION}"]
        subprocess.run(install, check=True)
    now = describe(["cargo", "doc", "--locked", "--workspace"], work / "now")
    found = []
    for name in RELEASED_CRATES:
        baseline = write_with_old_names(before[name], work / "before.json")
        found += breaks(name, baseline, write_with_old_names(now[name], work / "now.json"))
    if found:
        sys.exit("\n".join(found))
    print(f"The crates export all that {RELEASE} did.")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
