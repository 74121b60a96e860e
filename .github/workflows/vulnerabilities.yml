# Fails if the Go code can reach a known vulnerability of a module or of the standard library.
name: vulnerabilities
on:
  schedule:
    - cron: "43 4 * * *"
  pull_request:
    paths: [go.mod, go.sum]
  workflow_call:
  workflow_dispatch:
permissions:
  contents: read
jobs:
  govulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/latest-go
      - run: go run golang.org/x/vuln/cmd/govulncheck@latest ./...
