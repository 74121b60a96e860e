# What a change is held against before it lands.
name: check
on:
  pull_request:
  push:
    branches: [main]
  workflow_call: # by release.yml, whose event is a push too
permissions:
  contents: read
concurrency:
  group: check-${{ github.ref }}
  cancel-in-progress: true
jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v7
      # A pull request gets the steps of every change, and main and tags get all.
      - id: list
        shell: bash
        env:
          LEVEL: ${{ github.event_name == 'push' && 'full' || '' }}
        run: .ci/run --list "$LEVEL" | jq -Rnr '"steps=\([inputs])"' >>"$GITHUB_OUTPUT"
  step:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.plan.outputs.steps) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120 # the caches may be cold
    env:
      MORTARMQ_SLOW_TESTS: ${{ github.event_name == 'push' && '1' || '' }}
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # internal/compat builds the last release
      - uses: ./.github/actions/prepare
      - run: bash .ci/run ${{ matrix.step }}
  # The one check that a protected branch has to require.
  everything:
    needs: step
    if: always()
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - env:
          RESULT: ${{ needs.step.result }}
        run: test "$RESULT" = success
