#!/usr/bin/env bash
# Checks a change quickly: formatting, lints, unit tests, and the rules in crates/tidy. It takes
# less than three minutes once the dependencies are built. .ci/run checks everything.
#
#   scripts/check.sh [WORD...]      with words, runs only the tests that have one in their name
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."

cargo fmt --all --check
cargo clippy --locked --workspace --all-targets -- -D warnings
cargo test --locked --workspace --lib --test tidy -- "$@"
