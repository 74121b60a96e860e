# Fresh seeds, a search for the planted bugs, long property tests, fuzzing.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  # check.yml has already run the level "full" on this commit.
  nightly:
    strategy:
      fail-fast: false
      matrix:
        part: [go, libraries, random_apps, packages, services]
    runs-on: ubuntu-24.04
    timeout-minutes: 90 # twice a part's budget, because the caches may be cold
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # internal/compat builds the last release
      - uses: ./.github/actions/prepare
      - uses: mamba-org/setup-micromamba@v3 # for OpenTofu and its AWS provider, and for Python and Node under Wine
      - run: bash .ci/run nightly ${{ matrix.part }}
      - uses: actions/upload-artifact@v7
        if: failure() || cancelled()
        with:
          name: failures-${{ github.sha }}-${{ matrix.part }}-${{ github.run_attempt }}
          path: |
            sim-failures/
            **/testdata/rapid/
            **/testdata/fuzz/
          if-no-files-found: ignore
          retention-days: 90
  readme-on-macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v7
        with:
          node-version-file: package.json
      - run: bash .ci/readme
      - run: go test ./disk/... ./cmd/mortarmq/internal/process
  windows:
    runs-on: windows-2025
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v7
        with:
          node-version-file: package.json
      - run: bash .ci/windows
        shell: bash
  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
      - run: bash .ci/seeds
      - uses: actions/upload-artifact@v7
        if: failure() || cancelled()
        with:
          name: failures-${{ github.sha }}-seeds-${{ github.run_attempt }}
          path: sim-failures/
          if-no-files-found: ignore
          retention-days: 90
