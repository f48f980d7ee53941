# A tag builds, checks and publishes everything. A manual run on a branch publishes nothing.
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
      - uses: actions/checkout@v4
      - name: Check the tag and the secrets
        if: github.ref_type == 'tag'
        env:
          HAS_SECRETS: ${{ secrets.CARGO_TOKEN != '' && secrets.PYPI_TOKEN != '' && secrets.NPM_TOKEN != '' && secrets.IMAGE_PASSWORD != '' }}
          HAS_VARIABLES: ${{ vars.IMAGE_NAME != '' && vars.IMAGE_USER != '' }}
        run: |
          version=${GITHUB_REF_NAME#v}
          grep -qxF "version = \"$version\"" Cargo.toml || { echo "the tag is not the version in Cargo.toml"; exit 1; }
          test "$(awk '/^## / { print $2; exit }' CHANGELOG.md)" = "$version" || { echo "CHANGELOG.md does not start with $version"; exit 1; }
          test "$HAS_SECRETS $HAS_VARIABLES" = "true true" || { echo "add the secrets and variables that CONTRIBUTING.md lists"; exit 1; }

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

  assemble:
    needs: [build, test]
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: |
          micromamba create -y -p "$RUNNER_TEMP/mdbook" -c conda-forge mdbook
          echo "$RUNNER_TEMP/mdbook/bin" >>"$GITHUB_PATH"
      - uses: actions/download-artifact@v4
        with: {name: ubuntu-24.04-arm, path: target/artifacts}
      - uses: actions/download-artifact@v4
        with: {name: ubuntu-24.04, path: target/artifacts}
      - name: Check that the packaged crates compile
        run: .ci/package
      - name: Add what both architectures share, and the checksums
        run: |
          tar -xzf target/artifacts/*-x86_64-static.tar.gz -C "$RUNNER_TEMP" --strip-components=1
          packaging/build --binary "$RUNNER_TEMP/bin/ottla" multiarch crates wrappers manual
      - uses: actions/upload-artifact@v4
        with: {name: release, path: target/artifacts}

  # Each destination has a job, so that one which failed can be run again alone.
  image:
    needs: assemble
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v4
        with: {name: release, path: target/artifacts}
      - env:
          IMAGE_NAME: ${{ vars.IMAGE_NAME }}
          IMAGE_USER: ${{ vars.IMAGE_USER }}
          IMAGE_PASSWORD: ${{ secrets.IMAGE_PASSWORD }}
        run: |
          version=${GITHUB_REF_NAME#v}
          skopeo login --username "$IMAGE_USER" --password-stdin "${IMAGE_NAME%%/*}" <<<"$IMAGE_PASSWORD"
          for tag in "$version" latest; do
            skopeo copy --all "oci-archive:target/artifacts/ottla-$version-multiarch.oci.tar" "docker://$IMAGE_NAME:$tag"
          done

  wheels:
    needs: assemble
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v4
        with: {name: release, path: target/artifacts}
      - env:
          TWINE_USERNAME: __token__
          TWINE_PASSWORD: ${{ secrets.PYPI_TOKEN }}
        run: pipx run twine upload --non-interactive --skip-existing target/artifacts/*.whl

  npm:
    needs: assemble
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v4
        with: {name: release, path: target/artifacts}
      - env:
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
        run: |
          registry=$(npm config get registry)
          npm config set "${registry#https:}:_authToken" "$NPM_TOKEN"
          npm publish ./target/artifacts/ottla-node-*.tgz

  crates:
    needs: assemble
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - run: .ci/package --no-verify
      - working-directory: target/publish
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_TOKEN }}
        run: cargo publish --workspace --allow-dirty --no-verify

  release:
    needs: assemble
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: {name: release, path: target/artifacts}
      - env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk '/^## / { section++ } section == 1' CHANGELOG.md >notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes.md target/artifacts/*
