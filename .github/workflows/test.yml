# A pull request or a push runs .ci/run, and a release every test but the soak. Every night, the soak runs too.
name: Test

on:
  pull_request:
  push:
    branches: [main]
  schedule:
    - cron: "17 2 * * *"
  workflow_call:
    inputs:
      all:
        description: Also run the tests whose folders have not changed
        type: boolean
        default: true

permissions:
  contents: read

# Only a pull request's runs replace each other. A push is compared with the push before it, so none may be left out.
concurrency:
  group: test-${{ github.event.pull_request.number || github.run_id }}
  cancel-in-progress: true

jobs:
  test-lowest:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # tests of upgrades run earlier commits
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make test-lowest

  # Some tests unpack Debian's packages, and run containers as root.
  test:
    runs-on: ubuntu-24.04
    container:
      image: python:3.14-bookworm
      options: --privileged --init
    timeout-minutes: ${{ github.event_name == 'schedule' && 360 || 90 }}
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: "26"
      - uses: mamba-org/setup-micromamba@v2
      - run: apt-get update && apt-get install -y --no-install-recommends systemd procps
      - run: git config --system --add safe.directory "$PWD"
      - if: github.event_name != 'schedule'
        run: .ci/run ${{ inputs.all && '--all' || '' }}
        env:
          CI_BASE_COMMIT: ${{ github.event.pull_request.base.sha || github.event.before }}
      - if: github.event_name == 'schedule'
        run: apt-get install -y --no-install-recommends default-jdk-headless git-lfs golang && make soak

  # The smoke test, and the tests that assume nothing about Linux.
  test-portable:
    name: ${{ matrix.os }}
    strategy:
      fail-fast: false
      matrix:
        os: [macos-15, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    defaults:
      run:
        shell: bash
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: python -m pip install --constraint constraints.txt . pytest pytest-timeout pytest-xdist hypothesis
      - run: cortex model pull
      - run: python scripts/checks/check_install.py cortex
      - run: xargs python -m pytest -q -m "not (system or soak)" <tests/platforms/portable.txt
