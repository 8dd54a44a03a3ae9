# The long tier, with a job for each part. A test in xtask/src/verify.rs keeps the list complete.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"
  RUSTUP_TOOLCHAIN: "1.100"
  # Ubuntu's apt knows no mirror of Debian. Without this variable of the repository, `vm` and `queues` fail.
  OUTLIVE_VM_MIRROR: ${{ vars.DEBIAN_MIRROR }}

jobs:
  long:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        part: [docs, advisories, timing, processes, simulation, chaos, bugs, python, queues, systemd, gate, upgrade, bench, browser, vm, arm, torch]
    steps:
      - uses: actions/checkout@v4
        with:
          # The part `upgrade` builds the previous release.
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile default
      - run: sudo apt-get update && sudo apt-get install --yes debian-archive-keyring debootstrap python3-venv redis-server
      - if: matrix.part == 'advisories'
        run: cargo install --locked cargo-deny
      - if: matrix.part == 'arm'
        run: |
          rustup target add aarch64-unknown-linux-gnu
          sudo apt-get install --yes gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user
      # Without root, the tests of `outlive run` and of network faults would be skipped.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo verify --all ${{ matrix.part }}
