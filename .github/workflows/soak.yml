# Four hours of faults under a secured cluster with all services. See tests/soak/README.md.
name: Soak

on:
  schedule:
    - cron: "43 2 * * 3"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      - uses: actions/setup-python@v7
        with: {python-version-file: .python-version}
      - uses: mamba-org/setup-micromamba@v3
      - name: Install the tools
        run: |
          sudo apt-get update
          sudo apt-get install -y postgresql
          micromamba create -y -p "$RUNNER_TEMP/weed" -c conda-forge seaweedfs=4.18
      - name: Build
        run: |
          cargo build --locked --profile tune -p ottla
          cp target/tune/ottla "$RUNNER_TEMP/ottla"
          cargo clean
      # Each run has another seed.
      - run: sudo env PATH="$PATH:$RUNNER_TEMP/weed/bin" OTTLA="$RUNNER_TEMP/ottla" tests/soak/run "$GITHUB_RUN_NUMBER" 240 --output /tmp/soak
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: soak
          path: |
            /tmp/soak/*.log
            /tmp/soak/resources.csv
