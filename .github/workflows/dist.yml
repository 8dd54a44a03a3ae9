# Builds the packages of a tag for both processors, and keeps them with the run. It publishes nothing.
name: dist

on:
  push:
    tags: ["**"]

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.95"

jobs:
  packages:
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        include:
          - { processor: x86_64, runner: ubuntu-24.04 }
          - { processor: aarch64, runner: ubuntu-24.04-arm }
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile default --target ${{ matrix.processor }}-unknown-linux-musl
      - run: sudo apt-get update && sudo apt-get install --yes musl-tools python3-venv libibverbs1 librdmacm1 ibverbs-providers
      - uses: mamba-org/setup-micromamba@v2
      - run: cargo xtask dist
      - uses: actions/upload-artifact@v4
        with:
          name: outlive-${{ matrix.processor }}
          path: target/dist
          if-no-files-found: error
