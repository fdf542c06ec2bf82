# The parts of `make test-all`, side by side.
name: test

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: ${{ matrix.target }} on ${{ matrix.runner }}
    strategy:
      fail-fast: false
      matrix:
        target: [check, test-unit, test-race, test-e2e, test-walk, test-systemd]
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        include:
          - {target: lint, runner: ubuntu-24.04}
          - {target: site, runner: ubuntu-24.04}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the version comes from the tags
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version-file: go.mod
          cache: false # root has caches of its own
      - run: sudo env "PATH=$PATH" CI=true WHERRY_E2E_LOGS=/tmp/logs make ${{ matrix.target }}
      - if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: logs-${{ matrix.target }}-${{ matrix.runner }}
          path: /tmp/logs
          if-no-files-found: ignore
