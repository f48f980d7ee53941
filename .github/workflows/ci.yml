name: CI

on: [push, pull_request]

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 130
    container:
      image: rust:1.95-bookworm
      # The tests create namespaces and mounts.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with: {go-version: stable, cache: false}
      - uses: actions/setup-node@v4
        with: {node-version: 20}
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/ottla-ci
            ~/.cache/ottla-compat
            /usr/local/cargo/registry
          key: ci-${{ hashFiles('rust-toolchain.toml') }}-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
          restore-keys: ci-${{ hashFiles('rust-toolchain.toml') }}-
      - run: |
          git config --global --add safe.directory "$PWD"
          apt-get update && apt-get install -y kcat python3-venv
      # Only a run that passes saves the cache, so the first one needs the time to compile everything.
      - run: .ci/run
        env: {CI_MINUTES: 120}
