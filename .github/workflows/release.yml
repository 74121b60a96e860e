# A tag vX.Y.Z makes archives, deb, rpm, wheels, npm packages, the chart, SBOMs and checksums,
# after everything has held. It attaches them to the release, and uploads to no registry.
# It then publishes the site, with the API references, on GitHub Pages.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  # The tests install many packages, which must not be able to publish or sign.
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # internal/compat builds the last release
      - uses: ./.github/actions/prepare
      - run: bash .ci/run full
  vulnerabilities:
    uses: ./.github/workflows/vulnerabilities.yml
  release:
    needs: [test, vulnerabilities]
    permissions:
      contents: write
      id-token: write # signs the provenance
      attestations: write
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the version that the programs tell comes from the tag
      - uses: ./.github/actions/latest-go
      - uses: anchore/sbom-action/download-syft@v0
      - uses: azure/setup-helm@v4
      - uses: goreleaser/goreleaser-action@v6
        with:
          version: "~> v2"
          args: release --clean --config .github/goreleaser.yaml
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
      # The checksums name every file of the release, including the SBOMs.
      - run: cp dist/mortarmq_*_checksums.txt dist/subjects.txt
      - uses: actions/attest-build-provenance@v3
        with:
          subject-checksums: dist/subjects.txt
  # The site's generators come from PyPI and npm, so this job cannot publish either.
  site:
    needs: test
    permissions:
      contents: read
      pages: read
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/latest-go
      - uses: actions/configure-pages@v5
        id: pages
      - run: bash .ci/site
        env:
          SITE_URL: ${{ steps.pages.outputs.base_url }}
      - uses: actions/upload-pages-artifact@v3
        with:
          path: dist/site
  publish-site:
    needs: [release, site]
    # A prerelease, such as v1.0.0-rc1, does not replace the manual.
    if: ${{ !contains(github.ref_name, '-') }}
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    concurrency: pages
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/deploy-pages@v4
        id: deployment
