name: farm
on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  farm:
    runs-on: ubuntu-latest
    timeout-minutes: 330
    strategy:
      fail-fast: false
      matrix:
        part: [0, 1, 2, 3, 4, 5, 6, 7]
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
      - env:
          PART: ${{ matrix.part }}
        run: |
          first=$(( (GITHUB_RUN_NUMBER * 8 + PART) * 10000000 ))
          go run ./cmd/sim farm --minutes 300 --seeds "$first..$((first + 9999999))" --dir farm
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: farm-${{ matrix.part }}
          path: farm/
