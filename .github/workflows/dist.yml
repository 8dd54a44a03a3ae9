# Builds the packages of a tag for both processors, and attaches them to the tag's release.
name: dist

on:
  push:
    tags: ["**"]

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.100"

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

  release:
    needs: packages
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
      TAG: ${{ github.ref_name }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: built
      # Each processor's folder has checksums under the same name.
      - run: |
          mkdir packages
          cat built/*/SHA256SUMS > packages/SHA256SUMS
          find built -type f ! -name SHA256SUMS -exec cp {} packages \;
      - run: gh release view "$TAG" || gh release create "$TAG" --draft --verify-tag --notes ''
      - run: gh release upload "$TAG" packages/* --clobber
