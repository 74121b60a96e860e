name: prepare
description: Gives a runner of GitHub what .ci/run needs and cannot install by itself.
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v7
      with:
        go-version-file: go.mod
    - uses: actions/setup-python@v7
      with:
        python-version-file: .python-version
    - uses: actions/setup-node@v7
      with:
        node-version-file: package.json
    # .ci/deploy takes Helm, GoReleaser and Kubernetes from conda-forge.
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    # Ubuntu allows user namespaces only to root. .ci/sqs-suites needs one to
    # keep others' tests off the network, and Chromium for its sandbox.
    - run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      shell: bash
