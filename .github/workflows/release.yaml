# Turns a tag such as v0.5.0 into a draft release, and pushes its images and its chart. All its steps
# are in .ci/release. CONTRIBUTING.md lists the variables that the repository must set.
name: release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  # The gate takes an hour, so it waits for the quick check of the tag.
  gate:
    needs: check
    uses: ./.github/workflows/gate.yaml

  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: rustup default 1.100.1 # As in the gate.
      - run: .ci/release check "$GITHUB_REF_NAME"

  # The optimised build runs paxosd under load, so each architecture needs a runner of its own. The
  # compiler and the C library come from a container, and not from the runner.
  build:
    needs: gate
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - run: .ci/release build "$GITHUB_REF_NAME"
        env:
          PACKAGE_MAINTAINER: ${{ vars.PACKAGE_MAINTAINER }}
      - uses: actions/upload-artifact@v7
        with:
          name: release-${{ runner.arch }}
          path: dist/release/paxosd* # The next job writes one SHA256SUMS for all files.
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          pattern: release-*
          merge-multiple: true
          path: dist/release
      - run: .ci/release publish "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
          REGISTRY: ${{ vars.REGISTRY }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
