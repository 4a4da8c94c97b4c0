# A tag such as v1.2.3 builds, tests, signs and publishes. Started by hand, it only builds and tests.
# CONTRIBUTING.md lists what the repository needs.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

concurrency: release-${{ github.ref }}

defaults:
  run:
    shell: bash

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: pipx install uv
      - id: build
        name: Build the sdist, and the wheel from it
        run: uv build
      - id: version
        name: Check the tag against the package and the changelog
        if: github.event_name == 'push'
        run: |
          version=${GITHUB_REF_NAME#v}
          if [ ! -f "dist/cortex_memory_ledger-$version.tar.gz" ]; then
            echo "::error::src/cortex/base/version.py does not say $version"
            exit 1
          fi
          awk -v heading="$version," '/^## / { inside = $2 == heading && $3 != "unreleased"; next } inside' CHANGELOG.md >notes.md
          if [ ! -s notes.md ]; then
            echo "::error::CHANGELOG.md has no dated section for $version"
            exit 1
          fi
      - uses: actions/upload-artifact@v7
        with:
          name: package
          path: |
            dist/
            notes.md
          if-no-files-found: error

  test:
    uses: ./.github/workflows/test.yml

  test-wheel:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, windows-2025]
        python: ["3.14", "3.15"]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          sparse-checkout: scripts
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - uses: actions/download-artifact@v8
        with:
          name: package
      # Without the lock file, to get the versions that a user would get.
      - run: python -m pip install --only-binary ":all:" dist/*.whl
      - id: check
        run: python scripts/checks/check_install.py cortex

  test-images:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm]
        file: [Dockerfile, Dockerfile.edge]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: docker build --file ${{ matrix.file }} --tag candidate .
      - name: Store, search by meaning and verify
        run: |
          cortex() { docker run --rm --read-only --network none --volume data:/data candidate --project billing "$@"; }
          cortex store "Invoices go out on the 3rd"
          cortex search --mode semantic "when are invoices sent" | grep "on the 3rd"
          cortex ledger verify

  publish-images:
    if: github.event_name == 'push'
    needs: [test, test-wheel, test-images]
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: cortex, file: Dockerfile }
          - { name: cortex-edge, file: Dockerfile.edge }
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    environment: release
    permissions:
      attestations: write
      contents: read
      id-token: write
      packages: write
    env:
      IMAGE: ${{ vars.IMAGE_REGISTRY }}/${{ vars.IMAGE_NAMESPACE }}/${{ matrix.name }}
    steps:
      - name: Require a registry
        if: vars.IMAGE_REGISTRY == '' || vars.IMAGE_NAMESPACE == ''
        run: |
          echo "::error::set the variables IMAGE_REGISTRY and IMAGE_NAMESPACE"
          exit 1
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: docker/setup-qemu-action@v4
        with:
          platforms: arm64
      - uses: docker/setup-buildx-action@v4
      - uses: docker/login-action@v4
        with:
          registry: ${{ vars.IMAGE_REGISTRY }}
          username: ${{ vars.IMAGE_USER || github.actor }}
          password: ${{ secrets.IMAGE_TOKEN || github.token }}
      - id: metadata
        uses: docker/metadata-action@v6
        with:
          images: ${{ env.IMAGE }}
          tags: |
            type=pep440,pattern={{version}}
            type=pep440,pattern={{major}}.{{minor}}
      - id: push
        uses: docker/build-push-action@v7
        with:
          context: .
          file: ${{ matrix.file }}
          platforms: linux/amd64,linux/arm64
          tags: ${{ steps.metadata.outputs.tags }}
          labels: ${{ steps.metadata.outputs.labels }}
          sbom: true
          push: true
      - name: Sign the image
        uses: actions/attest-build-provenance@v4
        with:
          subject-name: ${{ env.IMAGE }}
          subject-digest: ${{ steps.push.outputs.digest }}
          push-to-registry: true

  # After the images: a version on PyPI can never be replaced. No code of the repository runs with these permissions.
  publish-package:
    needs: publish-images
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: release
    permissions:
      attestations: write
      contents: read
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: package
      - name: Sign the wheel and the sdist
        uses: actions/attest-build-provenance@v4
        with:
          subject-path: dist/*
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          attestations: true

  publish-notes:
    needs: publish-package
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: package
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          [[ $GITHUB_REF_NAME =~ (a|b|rc|dev)[0-9] ]] && prerelease=true || prerelease=false
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --notes-file notes.md --prerelease="$prerelease"
