name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    # The weekly run includes the long jobs, and finds new advisories.
    - cron: "23 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

env:
  CARGO_INCREMENTAL: "0"
  CARGO_PROFILE_DEV_DEBUG: "0"
  CARGO_TERM_COLOR: always
  # The expected compile errors and the listing of the public API depend on this toolchain.
  RUSTUP_TOOLCHAIN: "1.100.1"

jobs:
  checks:
    name: Every check and test
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          # The fault lab builds the last release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/set-up
      - uses: Swatinem/rust-cache@v2
      - run: ./.ci/run

  long:
    name: ${{ matrix.name }}
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: "Soak", mode: "--soak", command: "./scripts/test.sh --soak" }
          - { name: "Deliberate breaks", mode: "--all", command: "./scripts/fault-breaks.sh" }
    steps:
      - uses: actions/checkout@v7
        with:
          # The fault lab builds the last release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/set-up
        with:
          mode: ${{ matrix.mode }}
      - run: ${{ matrix.command }}

  advisories:
    name: Advisories on dependencies
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install --profile minimal --component clippy "$RUSTUP_TOOLCHAIN"
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-deny
      - run: cargo deny --all-features check advisories

  servers:
    name: ${{ matrix.server }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - { server: "Redis 6.2", image: "redis:6.2", program: redis-server }
          - { server: "Redis 7.4", image: "redis:7.4", program: redis-server }
          - { server: "Redis 8.0", image: "redis:8.0", program: redis-server }
          - { server: "Valkey 8.1", image: "valkey/valkey:8.1", program: valkey-server }
          - { server: "Valkey 9.0", image: "valkey/valkey:9.0", program: valkey-server }
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/set-up
      # The tests start their own servers, so they need the binary and not a running container.
      - name: Take the server out of its image
        env:
          IMAGE: ${{ matrix.image }}
          PROGRAM: ${{ matrix.program }}
        run: |
          mkdir -p target/server
          docker cp "$(docker create --quiet "$IMAGE"):/usr/local/bin/$PROGRAM" target/server/
          "target/server/$PROGRAM" --version
      - env:
          PROGRAM: ${{ matrix.program }}
        run: SERVERS=given ./scripts/test-servers.sh "$PWD/target/server/$PROGRAM"

  platforms:
    name: macOS and Windows
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install --profile minimal "$RUSTUP_TOOLCHAIN"
      - run: ./scripts/check-platforms.sh

  minimal-versions:
    name: The oldest dependencies
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install --profile minimal "$RUSTUP_TOOLCHAIN"
      - run: ./scripts/minimal-versions.sh

  features:
    name: Every set of features
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install --profile minimal --component clippy "$RUSTUP_TOOLCHAIN"
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-hack
      - run: sudo apt-get update && sudo apt-get install --yes redis-server
      - run: ./scripts/check-features.sh
