#!/usr/bin/env python3
"""Prints the licence notices of the libraries that the paxosd binary links.

The packages and the image carry the output as the file THIRD-PARTY-NOTICES. The versions are those
in Cargo.lock, and the texts are the licence files in the sources that Cargo has downloaded.
"""

from __future__ import annotations

import argparse
import json
import re
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
LICENCE_FILE = re.compile(r"((un)?licen[cs]e|copying|copyright|notice)s?([-._].*)?", re.IGNORECASE)
SOURCE_SUFFIXES = {".c", ".h", ".py", ".rs", ".sh"}
RULE = "=" * 80

INTRODUCTION = """\
Third-party software in paxosd

The paxosd binary contains the libraries in this list. Each entry gives the
numbers of the library's licence texts, which follow the list.

paxosd uses the libraries without changes. Each entry says where the library's
source code is. You can also download the exact source code of a Rust crate
with the command `cargo info NAME@VERSION`.
"""

MPL_NOTICE = """\
  The source code of this library is available at the address above, under the
  terms of the Mozilla Public License, version 2.0. The licence of paxosd does
  not limit your rights to that source code."""


@dataclass
class Library:
    """One entry of the notices. `texts` has the contents of the library's licence files."""

    title: str
    licence: str
    source: str | None
    texts: list[str]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--target", help="the Rust target of the binary; default this machine's")
    parser.add_argument(
        "--musl-licence", type=Path, metavar="FILE", help="also list musl, for a static binary"
    )
    arguments = parser.parse_args()

    compiler = dict(re.findall(r"^(\w+): (.*)$", output_of("rustc", "-vV"), re.MULTILINE))
    libraries = linked_crates(arguments.target or compiler["host"])
    standard_library = f"The Rust standard library {compiler['release']}"
    libraries.append(
        Library(standard_library, "MIT OR Apache-2.0", "https://github.com/rust-lang/rust", [])
    )
    if arguments.musl_licence:
        texts = [read_text(arguments.musl_licence)]
        libraries.append(Library("The C library musl", "MIT", "https://musl.libc.org", texts))
    fill_in_from_same_repository(libraries)
    fill_in_apache_licence(libraries)
    check(libraries)
    sys.stdout.buffer.write(render(libraries).encode())


def linked_crates(target: str) -> list[Library]:
    """Returns the crates of other projects that the binary for this target links."""
    # `cargo metadata` resolves the features of the whole workspace together, so its graph also has
    # crates that only the tests enable. `cargo tree` resolves them as the build of the binary does.
    selection = ["--package=paxosd", "--edges=normal,no-proc-macro", f"--target={target}"]
    tree = output_of("cargo", "tree", "--locked", "--color=never", "--prefix=none", *selection)
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    metadata = json.loads(
        output_of(
            "cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={target}"
        )
    )
    packages = {(package["name"], package["version"]): package for package in metadata["packages"]}
    return [
        describe_crate(packages[key])
        for key in sorted(linked)
        if packages[key]["id"] not in metadata["workspace_members"]
    ]


def describe_crate(package: dict[str, Any]) -> Library:
    directory = Path(package["manifest_path"]).parent
    # Subdirectories count too, because crates such as aws-lc-sys bundle the code of other projects.
    files = {
        path
        for path in directory.rglob("*")
        if LICENCE_FILE.fullmatch(path.name)
        and path.suffix not in SOURCE_SUFFIXES
        and path.is_file()
    }
    if package["license_file"]:
        files.add(directory / package["license_file"])
    return Library(
        title=f"{package['name']} {package['version']}",
        licence=package["license"] or "see the text",
        source=package["repository"] or package["homepage"],
        texts=[read_text(path) for path in sorted(files)],
    )


def fill_in_from_same_repository(libraries: list[Library]) -> None:
    """Gives a library without a licence file the texts of another crate of the same project.

    Some projects publish several crates under one licence, and put the file into only one of them.
    """
    texts_of_project = {
        (library.source, library.licence): library.texts
        for library in libraries
        if library.source and library.texts
    }
    for library in libraries:
        if library.source and not library.texts:
            library.texts = texts_of_project.get((library.source, library.licence), [])


def fill_in_apache_licence(libraries: list[Library]) -> None:
    """Gives the standard text to libraries under the Apache License that have no licence file.

    The text names no copyright holder, so the most common copy among the other libraries serves.
    """
    copies = Counter(
        text
        for library in libraries
        for text in library.texts
        if text.split()[:4] == ["Apache", "License", "Version", "2.0,"]
    )
    for library in libraries:
        alternatives = re.split(r" OR |/", library.licence)
        if not library.texts and "Apache-2.0" in alternatives and " AND " not in library.licence:
            library.texts = [text for text, _count in copies.most_common(1)]


def check(libraries: list[Library]) -> None:
    """Ends the program if the notices would be incomplete."""
    for library in libraries:
        if not library.texts:
            sys.exit(f"notices.py: {library.title} ({library.licence}) has no licence file")
        if "MPL" in library.licence and not library.source:
            sys.exit(f"notices.py: {library.title} is under the MPL, but names no repository")


def render(libraries: list[Library]) -> str:
    """Lists the libraries, and then prints each distinct text once."""
    numbers: dict[tuple[str, ...], int] = {}
    entries = []
    texts = []
    for library in libraries:
        own_numbers = set()
        for text in library.texts:
            # Many copies of a licence differ only in their white space.
            words = tuple(text.split())
            if words not in numbers:
                numbers[words] = len(numbers) + 1
                texts.append(f"{RULE}\nText {numbers[words]}\n{RULE}\n\n{text}\n")
            own_numbers.add(numbers[words])
        lines = [library.title, f"  Licence: {library.licence}"]
        lines.append(f"  Texts: {', '.join(map(str, sorted(own_numbers)))}")
        if library.source:
            lines.append(f"  Source: {library.source}")
        if "MPL" in library.licence:
            lines.append(MPL_NOTICE)
        entries.append("\n".join(lines) + "\n")
    return "\n".join([INTRODUCTION, *entries, *texts])


def read_text(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace").strip("\n")
    except OSError as error:
        sys.exit(f"notices.py: cannot read {path}: {error.strerror}")


def output_of(*command: str) -> str:
    try:
        result = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"notices.py: `{command[0]} {command[1]}` failed: {error}")
    return result.stdout.decode()


if __name__ == "__main__":
    main()
