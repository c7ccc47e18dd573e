# Turns a tag such as v0.4.0 into a draft release. scripts/release.sh makes all its files.
name: release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  gate:
    uses: ./.github/workflows/gate.yaml

  release:
    needs: gate
    runs-on: ubuntu-22.04 # The package then runs with the C library of Debian 12.
    timeout-minutes: 180
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - run: rustup default 1.95.0 # As in the gate.
      - run: sudo apt-get update -q && sudo apt-get install -qy musl-tools && rustup component add llvm-tools
      - run: cargo install --locked cargo-deny && cargo deny check
      - run: scripts/release.sh "$GITHUB_REF_NAME"
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file dist/notes.md dist/release/*
        env:
          GH_TOKEN: ${{ github.token }}
