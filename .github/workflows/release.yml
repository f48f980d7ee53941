# A tag builds, checks and publishes everything. It needs no account: a destination that is not configured is skipped.
# A manual run on a branch publishes nothing. Each job installs the versions that it uses, because those of a runner are older.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # Fails before hours of building, and before a part of the release is public.
  prerequisites:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - name: Check the tag
        if: github.ref_type == 'tag'
        run: |
          version=${GITHUB_REF_NAME#v}
          grep -qxF "version = \"$version\"" Cargo.toml || { echo "the tag is not the version in Cargo.toml"; exit 1; }
          [[ $(grep -m 1 '^## ' CHANGELOG.md) = "## $version - "[0-9]* ]] || { echo "CHANGELOG.md does not start with $version and its date"; exit 1; }
      - run: rustup toolchain install
      - uses: actions/setup-python@v7
        with: {python-version-file: .python-version}
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - uses: mamba-org/setup-micromamba@v3
      - uses: ./.github/actions/java
      - run: |
          micromamba create -y -p "$RUNNER_TEMP/tools" -c conda-forge cargo-deny kubernetes-helm mdbook
          echo "$RUNNER_TEMP/tools/bin" >>"$GITHUB_PATH"
      - name: Check the dependencies, and write their notices
        run: |
          cargo deny check --hide-inclusion-graph
          python3 packaging/third_party.py "$RUNNER_TEMP/notices.txt" "$RUNNER_TEMP/components.json"
      - name: Try the artifacts that contain no executable
        run: |
          packaging/build --repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" --image-name "ghcr.io/${GITHUB_REPOSITORY,,}" \
            installer chart crates wrappers manual
      - name: Check that the packaged crates compile
        run: .ci/package

  test:
    needs: prerequisites
    uses: ./.github/workflows/ci.yml

  build:
    needs: prerequisites
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      - uses: actions/setup-python@v7
        with: {python-version-file: .python-version}
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - uses: mamba-org/setup-micromamba@v3
      - run: |
          micromamba create -y -p "$RUNNER_TEMP/kubernetes" -c conda-forge etcd kubernetes-helm kubernetes-server=1.34
          echo "$RUNNER_TEMP/kubernetes/bin" >>"$GITHUB_PATH"
      - name: Install the tools
        run: |
          sudo apt-get update
          sudo apt-get install -y buildah busybox-static docker-registry kcat libnss-myhostname skopeo socat time umoci
          python3 -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install --requirement packaging/tests/requirements.txt --constraint tests/lib/constraints.txt
      - name: Build, and record the peak memory in the summary
        run: |
          /usr/bin/time --append --output "$GITHUB_STEP_SUMMARY" --format 'The build took %E. Its largest process had a peak of %M KiB.' \
            packaging/build --repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - name: Check
        run: sudo env "PATH=$RUNNER_TEMP/venv/bin:$PATH" packaging/check target/artifacts
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: target/artifacts
          overwrite: true

  build-macos:
    needs: prerequisites
    runs-on: macos-15
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      # This runner has only 7 GB. The summary's "maximum resident set size" is that of the largest process, in bytes.
      - name: Build, and record the peak memory in the summary
        run: /usr/bin/time -l -a -o "$GITHUB_STEP_SUMMARY" cargo build --release --locked -p ottla
        env: {CARGO_PROFILE_RELEASE_STRIP: symbols, MACOSX_DEPLOYMENT_TARGET: "11.0"}
      - uses: actions/upload-artifact@v7
        with: {name: macos, path: target/release/ottla, overwrite: true}

  assemble:
    needs: [build, build-macos, test]
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      - uses: actions/setup-python@v7
        with: {python-version-file: .python-version}
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - uses: mamba-org/setup-micromamba@v3
      - uses: ./.github/actions/java
      - run: |
          sudo apt-get update
          sudo apt-get install -y buildah
          micromamba create -y -p "$RUNNER_TEMP/tools" -c conda-forge kubernetes-helm mdbook
          echo "$RUNNER_TEMP/tools/bin" >>"$GITHUB_PATH"
      - uses: actions/download-artifact@v8
        with: {name: ubuntu-24.04-arm, path: target/artifacts}
      - uses: actions/download-artifact@v8
        with: {name: ubuntu-24.04, path: target/artifacts}
      - uses: actions/download-artifact@v8
        with: {name: macos, path: target/macos}
      - name: Add the packages for macOS, what the platforms share, and the checksums
        run: |
          tar -xzf target/artifacts/*-x86_64-static.tar.gz -C "$RUNNER_TEMP" --strip-components=1
          options=(--binary "$RUNNER_TEMP/bin/ottla" --repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY")
          packaging/build "${options[@]}" --macos-binary target/macos/ottla tarball wheel npm
          packaging/build "${options[@]}" --image-name "ghcr.io/${GITHUB_REPOSITORY,,}" installer multiarch chart crates wrappers manual
      - uses: actions/upload-artifact@v7
        with: {name: release, path: target/artifacts, overwrite: true}

  check-macos:
    needs: assemble
    runs-on: macos-15
    steps:
      - uses: actions/download-artifact@v8
        with: {name: release, path: release}
      - uses: actions/setup-python@v7
        with: {python-version: "3.15"}
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - name: Install it in each way, and make a round trip
        run: |
          OTTLA_DOWNLOAD_URL="file://$PWD/release" OTTLA_INSTALL_DIR="$PWD/bin" sh release/install.sh
          python3 -m venv venv && venv/bin/pip install --no-index --find-links release ottla && venv/bin/ottla --version
          echo '{}' >package.json && npm install ./release/ottla-node-*-darwin-arm64.tgz && node_modules/.bin/ottla --version
          bin/ottla & node=$!
          for _ in $(seq 60); do bin/ottla topic create hello && break; sleep 1; done
          bin/ottla produce hello 'my first record'
          bin/ottla consume hello | grep 'my first record'
          kill "$node" && wait "$node"

  # Each destination has a job, so that one which failed can be run again alone.
  release:
    needs: check-macos
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    permissions: {contents: write, id-token: write, attestations: write}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with: {name: release, path: target/artifacts}
      # A private repository needs an enterprise plan for this.
      - if: ${{ !github.event.repository.private }}
        uses: actions/attest-build-provenance@v4
        with: {subject-path: target/artifacts/*}
      - run: packaging/publish github
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

  image:
    needs: check-macos
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    permissions: {contents: read, packages: write, id-token: write, attestations: write}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with: {name: release, path: target/artifacts}
      - run: sudo apt-get update && sudo apt-get install -y skopeo
      - name: Push to GitHub's registry
        id: push
        env:
          IMAGE_USER: ${{ github.actor }}
          IMAGE_PASSWORD: ${{ github.token }}
        run: |
          export IMAGE_NAME=ghcr.io/${GITHUB_REPOSITORY,,}
          packaging/publish image
          digest=$(skopeo inspect --creds "$IMAGE_USER:$IMAGE_PASSWORD" --format '{{.Digest}}' "docker://$IMAGE_NAME:${GITHUB_REF_NAME#v}")
          printf 'name=%s\ndigest=%s\n' "$IMAGE_NAME" "$digest" >>"$GITHUB_OUTPUT"
      - if: ${{ !github.event.repository.private }}
        uses: actions/attest-build-provenance@v4
        with:
          subject-name: ${{ steps.push.outputs.name }}
          subject-digest: ${{ steps.push.outputs.digest }}
      - name: Push to another registry
        env:
          IMAGE_NAME: ${{ vars.IMAGE_NAME }}
          IMAGE_USER: ${{ vars.IMAGE_USER }}
          IMAGE_PASSWORD: ${{ secrets.IMAGE_PASSWORD }}
        run: |
          [ -n "$IMAGE_NAME" ] || { echo "::notice::Another registry is skipped: the variable IMAGE_NAME is not set."; exit; }
          packaging/publish image

  wheels:
    needs: check-macos
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with: {python-version-file: .python-version}
      - run: pip install twine
      - uses: actions/download-artifact@v8
        with: {name: release, path: target/artifacts}
      - run: packaging/publish pypi
        env:
          TWINE_PASSWORD: ${{ secrets.PYPI_TOKEN }}

  npm:
    needs: check-macos
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    permissions: {contents: read, id-token: write}
    steps:
      - uses: actions/checkout@v7
      # Its npm can be a trusted publisher.
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - uses: actions/download-artifact@v8
        with: {name: release, path: target/artifacts}
      - env:
          IS_TRUSTED: ${{ vars.NPM_TRUSTED_PUBLISHER }}
        run: |
          [ "$IS_TRUSTED" = true ] || { echo "::notice::npm is skipped: the variable NPM_TRUSTED_PUBLISHER is not true."; exit; }
          packaging/publish npm

  crates:
    needs: check-macos
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      - uses: actions/setup-python@v7
        with: {python-version-file: .python-version}
      - run: packaging/publish crates
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_TOKEN }}
