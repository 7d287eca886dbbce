# The steps of `cargo xtask test all`, `image` and `advisories`, in parallel jobs.
# `pods` is left out, because it needs cgroup v1.
name: Test

on:
  push:
    branches: [main]
  pull_request:
  # Advisories appear without a commit.
  schedule:
    - cron: "17 4 * * 1"
  workflow_call:

permissions:
  contents: read

concurrency:
  group: test-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        steps:
          - fmt scripts deny
          - advisories
          - pages clippy docs
          - unit
          - sim-build sim seeds
          - clients
          - e2e-accounts
          - e2e-failures
          - e2e-operations
          - e2e-backups
          - e2e-files
          - e2e-moves
          - e2e-moves-oldest
          - e2e-libraries
          - porcupine image tour
          - costs-build costs
          - upgrade
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1-bookworm
      # Tests make namespaces and overlays. An overlay cannot be stored on the container's own.
      options: --init --privileged --volume /tmp
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v5
        with:
          # `upgrade` builds the previous release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - uses: actions/cache@v5
        with:
          path: ~/.cache/holdfast/rocksdb
          key: rocksdb-${{ hashFiles('Cargo.lock', 'xtask/src/rocksdb.rs') }}
          restore-keys: rocksdb-
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.steps }}
      - run: cargo xtask test ${{ matrix.steps }}
