name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # The host tests need root on Debian, and start Docker daemons. Those cannot store images on the container's overlay file system.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /var/lib/docker --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          # The test plan reads recent commits, and the upgrade tests build earlier releases.
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
      - run: .ci/run
