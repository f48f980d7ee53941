name: CI

on:
  push:
    branches: ["**"]
  pull_request:
  # These run every test and script.
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 320
    container:
      image: rust:1.100-bookworm
      # The tests create namespaces and mounts.
      options: --privileged --init
    steps:
      # The history selects the long tests, and has the releases that the upgrade tests start from.
      - uses: actions/checkout@v7
        with: {fetch-depth: 0}
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", cache: false}
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - uses: mamba-org/setup-micromamba@v3
      - uses: ./.github/actions/java
      - uses: actions/cache@v6
        with:
          path: |
            ~/.cache/ottla-ci
            ~/.cache/ottla-compat
            ~/.cache/ottla-releases
            /usr/local/cargo/registry
          key: ci-${{ hashFiles('rust-toolchain.toml') }}-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
          restore-keys: ci-${{ hashFiles('rust-toolchain.toml') }}-
      - run: |
          git config --global --add safe.directory "$PWD"
          rustup toolchain install
          micromamba create -y -p /opt/tools -c conda-forge "python=$(cat .python-version)"
          echo /opt/tools/bin >>"$GITHUB_PATH"
      # Only a run that passes saves the cache, so the first one needs the time to compile everything.
      - if: github.ref_type == 'branch' && (github.event_name == 'push' || github.event_name == 'pull_request')
        run: .ci/run
        env: {CI_MINUTES: 120}
      - if: github.ref_type == 'tag' || github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: .ci/run all
