name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: write

jobs:
  release:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: azure/setup-helm@v4
      - name: Install the tools
        run: |
          sudo apt-get update
          sudo apt-get install -y buildah busybox-static kcat python3-venv skopeo umoci
          python3 -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install -r packaging/tests/requirements.txt
      - name: Build
        run: packaging/build
      - name: Check
        run: sudo env "PATH=$RUNNER_TEMP/venv/bin:$PATH" packaging/check target/artifacts
      - uses: actions/upload-artifact@v4
        with:
          name: artifacts
          path: target/artifacts
      - name: Draft the release
        if: github.ref_type == 'tag'
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          test -f "target/artifacts/ottla-${GITHUB_REF_NAME#v}.tgz" || { echo "the tag is not the version in Cargo.toml"; exit 1; }
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file CHANGELOG.md target/artifacts/*
