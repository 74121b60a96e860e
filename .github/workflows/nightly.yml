# Fresh seeds, every planted bug from five starts, long property tests, fuzzing.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  nightly:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # internal/compat builds the last release
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - run: bash .ci/run nightly
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: sim-failures
          path: sim-failures/
          if-no-files-found: ignore
