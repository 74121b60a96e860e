# A tag vX.Y.Z makes archives, deb, rpm, wheels, npm packages, the chart and checksums,
# after everything has held. It attaches them to the release, and uploads to no registry.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the version that the programs tell comes from the tag
      - uses: ./.github/actions/prepare
      - run: bash .ci/run full
      - uses: azure/setup-helm@v4
      - uses: goreleaser/goreleaser-action@v6
        with:
          version: "~> v2"
          args: release --clean --config .github/goreleaser.yaml
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
