# The long suites of scripts/suite.sh, also those that need the Internet, and Kubernetes' conformance tests.
name: nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: nightly-${{ github.ref }}

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - id: list
        run: make suite NAME=--matrix >>"$GITHUB_OUTPUT"

  suite:
    needs: list
    name: ${{ matrix.suite }} ${{ matrix.test }}
    strategy:
      fail-fast: false
      max-parallel: 10
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
        exclude:
          - suite: vagrant # Ubuntu 24.04 has no package of Vagrant
          - suite: docker # the recorded answers are those of Debian 12's engine
          - suite: replicas # too long for one job
        include:
          - {suite: seeds, seed: '${{ github.run_id }}'} # new seeds every night
          - {suite: walk, seed: '${{ github.run_id }}'}
          - {suite: sweep, seed: '${{ github.run_id }}'}
          - {suite: replicas, test: TestProtocol}
          - {suite: replicas, test: TestContract}
          - {suite: replicas, test: TestDriver}
          - {suite: replicas, test: TestLink}
          - {suite: replicas, test: TestGate}
          - {suite: replicas, test: TestLossyDisk}
          - {suite: replicas, test: TestTwoMachines}
          - {suite: replicas, test: TestReplicatedClaims}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the version comes from the tags
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version-file: go.mod
          cache: false # root has caches of its own
      - run: sudo env "PATH=$PATH" CI=true WHERRY_E2E_LOGS=/tmp/logs make suite NAME="$SUITE" ${TEST:+"RUN=$TEST"} ${NEW_SEED:+"SEED=$NEW_SEED"}
        env:
          SUITE: ${{ matrix.suite }}
          TEST: ${{ matrix.test }}
          NEW_SEED: ${{ matrix.seed }}
      - if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: logs-${{ matrix.suite }}${{ matrix.test }}
          path: |
            /tmp/logs
            .cache/conformance/report
            .cache/gateway/*/*
          include-hidden-files: true
          if-no-files-found: ignore

  conformance:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the version comes from the tags
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version-file: go.mod
          cache: false # root has caches of its own
      - run: sudo env "PATH=$PATH" CI=true make conformance
      - if: ${{ !cancelled() }}
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: conformance-${{ matrix.runner }}
          path: .cache/conformance/report
          include-hidden-files: true
