name: latest-go
description: Installs the newest patch of the Go release in go.mod, whose own version lacks later security fixes.
runs:
  using: composite
  steps:
    - id: go
      run: sed -nE 's/^go ([0-9]+\.[0-9]+).*/release=\1/p' go.mod >>"$GITHUB_OUTPUT"
      shell: bash
    - uses: actions/setup-go@v7
      with:
        go-version: ${{ steps.go.outputs.release }}
        check-latest: true
        cache: false # a release uses nothing that another job has built
