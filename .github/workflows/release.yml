# Turns a tag into a signed release, an apt repository and the manual. docs/guides/install.md lists what it needs.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  TAG: ${{ github.ref_name }}
  RELEASE_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}

jobs:
  # `make release` requires every shard to have passed on this commit.
  test:
    strategy:
      matrix:
        target: [test-full, soak]
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /var/lib/docker --volume /tmp
      env: &trust-checkout
        GIT_CONFIG_COUNT: "1"
        GIT_CONFIG_KEY_0: safe.directory
        GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: dtolnay/rust-toolchain@1.100
        with:
          components: clippy, rustfmt
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: lts/*
      - uses: mamba-org/setup-micromamba@v2
      - run: make ${{ matrix.target }}
      - uses: actions/upload-artifact@v4
        with:
          name: results-${{ matrix.target }}
          path: target/test-logs

  macos:
    strategy:
      matrix:
        runner: [macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
      - uses: dtolnay/rust-toolchain@1.100
      - run: make client
      - uses: actions/upload-artifact@v4
        with:
          name: client-${{ matrix.runner }}
          path: target/client

  build:
    needs: [test, macos]
    runs-on: ubuntu-latest
    environment: release
    # Debian 12 has the oldest C library that the packages support.
    container:
      image: rust:1.100-bookworm
      env: *trust-checkout
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: dtolnay/rust-toolchain@1.100
        with:
          targets: aarch64-unknown-linux-gnu
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/download-artifact@v5
        with:
          pattern: results-*
          path: target/test-logs
          merge-multiple: true
      - uses: actions/download-artifact@v5
        with:
          pattern: client-*
          path: target/client
          merge-multiple: true
      - run: make signing-keys release site KEY=/dev/shm/minisign.key APT_KEY=/dev/shm/apt.key CLIENTS=target/client
        env:
          MINISIGN_KEY: ${{ secrets.MINISIGN_KEY }}
          OPENPGP_KEY: ${{ secrets.OPENPGP_KEY }}
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist
      - uses: actions/upload-pages-artifact@v4
        with:
          path: target/site

  publish:
    needs: build
    runs-on: ubuntu-latest
    environment: github-pages
    permissions:
      contents: write
      id-token: write
      pages: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v5
        with:
          name: dist
          path: target/dist
      - run: make publish
        env:
          GH_TOKEN: ${{ github.token }}
      - uses: actions/deploy-pages@v4
