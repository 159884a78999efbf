name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        # Every change gets the default tier. Nightly and manual runs get the rest.
        options: ${{ fromJSON((github.event_name == 'push' || github.event_name == 'pull_request') && '[""]' || '["--all", "--containers"]') }}
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build an earlier release.
          fetch-depth: 0
      - name: Select the minimum supported Rust version
        run: rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: 25
      - run: cargo xtask test --keep-going ${{ matrix.options }}

  dependencies:
    # A new advisory must not fail an unrelated change.
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: cargo install --locked cargo-deny
      - run: cargo deny check

  platforms:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-15, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - name: Select the minimum supported Rust version
        shell: bash
        run: rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - run: cargo xtask demo
      - run: cargo xtask test --quick --keep-going
