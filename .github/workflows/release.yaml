# Turns a tag such as v0.5.0 into a draft release. All its steps are in .ci/release.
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
      - run: .ci/release "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
