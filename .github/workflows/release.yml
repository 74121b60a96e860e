# A tag vX.Y.Z makes archives, deb, rpm, wheels, npm packages, the chart, SBOMs and checksums,
# after everything has held. It attaches them to the release, and uploads them to each registry
# that the owner has turned on: see docs/contributing/releasing.md.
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
    uses: ./.github/workflows/check.yml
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
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the version that the programs tell comes from the tag
      - uses: ./.github/actions/latest-go
      - uses: anchore/sbom-action/download-syft@v0
      - uses: azure/setup-helm@v5
      - uses: goreleaser/goreleaser-action@v7
        with:
          version: "~> v2"
          args: release --clean --timeout 110m --config .github/goreleaser.yaml
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
      # The checksums name every file of the release, including the SBOMs.
      - run: cp dist/mortarmq_*_checksums.txt dist/subjects.txt
      - uses: actions/attest-build-provenance@v4
        with:
          subject-checksums: dist/subjects.txt
  pypi:
    needs: release
    if: vars.PUBLISH_PYPI == 'true'
    environment: pypi
    permissions:
      contents: read
      id-token: write # trusted publishing
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: gh release download "$GITHUB_REF_NAME" --dir dist
        env:
          GH_TOKEN: ${{ github.token }}
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - run: pip install -r .github/requirements-publish.txt
      - run: |
          [ -n "$UV_PUBLISH_TOKEN" ] || unset UV_PUBLISH_TOKEN
          deploy/publish "$GITHUB_REF_NAME" dist pypi
        env:
          UV_PUBLISH_TOKEN: ${{ secrets.PYPI_TOKEN }} # only for the first release
  npm:
    needs: release
    if: vars.PUBLISH_NPM == 'true'
    environment: npm
    permissions:
      contents: read
      id-token: write # trusted publishing
    runs-on: ubuntu-24.04
    timeout-minutes: 150 # it waits for npm's scans
    steps:
      - uses: actions/checkout@v7
      - run: gh release download "$GITHUB_REF_NAME" --dir dist
        env:
          GH_TOKEN: ${{ github.token }}
      - uses: actions/setup-node@v7
        with:
          node-version-file: package.json
      - run: deploy/publish "$GITHUB_REF_NAME" dist npm
  ghcr:
    needs: release
    if: vars.PUBLISH_GHCR_HOST != ''
    environment: ghcr
    permissions:
      contents: read
      packages: write
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: gh release download "$GITHUB_REF_NAME" --dir dist
        env:
          GH_TOKEN: ${{ github.token }}
      - uses: azure/setup-helm@v5
      - run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin "$REGISTRY" <<<"$TOKEN"
          helm registry login --username "$GITHUB_ACTOR" --password-stdin "$REGISTRY" <<<"$TOKEN"
          deploy/publish "$GITHUB_REF_NAME" dist oci "$REGISTRY/${GITHUB_REPOSITORY_OWNER,,}"
        env:
          REGISTRY: ${{ vars.PUBLISH_GHCR_HOST }}
          TOKEN: ${{ github.token }}
  # The site's generators come from PyPI and npm, so this job cannot publish either.
  site:
    needs: test
    permissions:
      contents: read
      pages: read
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/latest-go
      - uses: actions/configure-pages@v6
        id: pages
      - run: bash .ci/site
        env:
          SITE_URL: ${{ steps.pages.outputs.base_url }}
      - uses: actions/upload-pages-artifact@v5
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
      - uses: actions/deploy-pages@v5
        id: deployment
