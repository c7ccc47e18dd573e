# Runs the gate. All its steps are in .ci/run, so that they also run without GitHub.
name: gate

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The tests of upgrades build released commits.
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup default 1.100.1 # A newer clippy has new warnings.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run
