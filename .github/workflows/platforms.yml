# What the CI workflow cannot run: other systems and processors, and the image under Docker.
name: Platforms

on:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  broker:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      - run: |
          ulimit -n 8192
          cargo test --locked --no-default-features --no-fail-fast

  docker:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      - uses: actions/setup-python@v7
        with: {python-version-file: .python-version}
      - name: Install the tools
        run: |
          sudo apt-get update
          sudo apt-get install -y buildah busybox-static kcat skopeo
          python3 -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install pytest testcontainers
      - name: Build the image
        env: {CARGO_PROFILE_DEV_DEBUG: 0}
        run: |
          packaging/build --profile dev image
          docker load --input target/artifacts/ottla-*.docker.tar.gz
      - run: '"$RUNNER_TEMP/venv/bin/pytest" --noconftest --verbose packaging/tests/under_docker.py'
