name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: write

jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: |
          micromamba create -y -p "$RUNNER_TEMP/kubernetes" -c conda-forge etcd kubernetes-helm kubernetes-server=1.34
          echo "$RUNNER_TEMP/kubernetes/bin" >>"$GITHUB_PATH"
      - name: Install the tools
        run: |
          sudo apt-get update
          sudo apt-get install -y buildah busybox-static kcat python3-venv skopeo socat umoci
          python3 -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install -r packaging/tests/requirements.txt
      - name: Build
        run: packaging/build
      - name: Check
        run: sudo env "PATH=$RUNNER_TEMP/venv/bin:$PATH" packaging/check target/artifacts
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/artifacts

  release:
    needs: build
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: {name: ubuntu-24.04-arm, path: target/artifacts}
      - uses: actions/download-artifact@v4
        with: {name: ubuntu-24.04, path: target/artifacts}
      - name: Combine the images
        run: |
          tar -xzf target/artifacts/*-x86_64-static.tar.gz -C "$RUNNER_TEMP" --strip-components=1
          packaging/build --binary "$RUNNER_TEMP/bin/ottla" multiarch
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          test -f "target/artifacts/ottla-${GITHUB_REF_NAME#v}.tgz" || { echo "the tag is not the version in Cargo.toml"; exit 1; }
          awk '/^## / { section++ } section == 1' CHANGELOG.md >notes.md
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.md target/artifacts/*
