# The steps of .ci/run, which says what level has which. Each can run alone.
# A step fails if any of its commands does, but the remaining ones still run.
# shellcheck shell=bash disable=SC2154 # .ci/run sets tmp and draw

# shellcheck source=/dev/null
. .ci/root.sh

out=sim-failures/$(git rev-parse --short=8 HEAD 2>/dev/null || echo unknown)
staticcheck=honnef.co/go/tools/cmd/staticcheck@v0.8.2

# from_apt PROGRAM installs the package of that name unless the program is there.
from_apt() { command -v "$1" >/dev/null || apt_install "$1"; }

# compile ARGUMENT... fills the build cache with packages and their tests. The
# compiler is faster with a high GOGC, which the tests must not inherit.
compile() { GOGC=400 go list -export -test "$@" >/dev/null; }

# packages_with PATTERN prints the packages whose source has a matching line.
packages_with() { grep -rlE "$1" --include='*.go' --exclude-dir=bin . | xargs -n1 dirname | sort -u; }

# tests_with PATTERN PACKAGE [HELPER] prints the tests that have a matching line,
# or call a function that has one. For a line elsewhere, it prints ".*".
tests_with() {
  local name
  awk -v pattern="$1" '/^(func|var) / { name = $1 == "func" ? $2 : ""; sub(/[[(].*/, "", name) }
    $0 ~ pattern { print name ? name : ".*" }' "$2"/*_test.go | sort -u | while read -r name; do
    case $name in
    Test* | '.*') echo "$name" ;;
    "${3:-}") ;; # the helper's own declaration
    *) tests_with "${name}[(]" "$2" "$name" ;;
    esac
  done
}

# test_matching PATTERN FLAG... runs those tests of the packages on its input.
test_matching() {
  local package
  while read -r package; do
    echo "$package -run ^($(tests_with "$1" "$package" | paste -sd '|'))\$ ${*:2}"
  done | xargs -L 1 -P 2 go test
}

# tagged TAG prints the packages that have files for a build tag.
tagged() { packages_with "^//go:build.*$1"; }

vet_for() {
  echo "$1"
  GOOS=${1%/*} GOARCH=${1#*/} CGO_ENABLED=0 go vet ./...
}

# `go run` keeps the program in the build cache.
sim() { go run ./cmd/sim --out "$out" "$@"; }

# fresh_seeds FIRST LAST runs a part of the thousand seeds that were drawn.
fresh_seeds() {
  local base=$((draw % 1000000 * 1000))
  echo "seeds $((base + $1))..$((base + $2))"
  sim --workers 2 --seeds "$((base + $1))..$((base + $2))" "${@:3}"
}

# enumerate STATES tries that many states of the disk at each effect of the short plans.
# Only the two healthy nodes of short_copy_kept exceed the limit of effects. They
# repeat the same commits, which would take as long as all the other plans.
enumerate() {
  for plan in scenarios/short_*.txt; do
    echo "$plan"
    sim --replay "$plan" --enumerate --states "$1" --effects 400 --workers 2 | grep -v '^cut short'
  done
}

# Without the overlay, each test binary would build itself a second time.
test_planted() { go test -tags faults -overlay "$(go run ./sim/planted/mkoverlay)" "$@"; }

# race PACKAGE... includes the slow tests that only wait.
race() {
  compile -race "$@"
  MORTARMQ_SLOW_TESTS=1 go test -race -short "$@"
}

## quick

step_compile() { compile ./...; }

step_format() { diff /dev/null <(gofmt -l . 2>&1); }

step_style() {
  go test . ./sim/planted/...
  go test ./internal/compat -run GoAPI -count=1
}

step_lint_go() {
  go vet ./...
  go run ./cmd/mortarmqvet ./examples/...
  go run $staticcheck ./...
  go -C bench vet .
  go -C bench run $staticcheck .
  go -C examples/go list -deps -test >/dev/null # its go.sum needs all that the broker imports
}

step_lint_scripts() {
  from_apt shellcheck
  shellcheck .ci/* bench/install-peers deploy/publish deploy/server/{build,compile,launcher,licenses,version}

  go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12 .github/workflows/*.yml docs/contributing/campaign/farm-workflow.yml
  go run github.com/google/yamlfmt/cmd/yamlfmt@v0.21.0 -dry -quiet docs/contributing/campaign/farm-job.yml # fails unless it is YAML

  from_apt npm
  local js=${XDG_CACHE_HOME:-$HOME/.cache}/mortarmq-console
  npm install --silent --prefix "$js" --prefer-offline --ignore-scripts --no-audit --no-fund typescript@7.1.2 oxlint@1.101.0
  "$js/node_modules/.bin/tsc" -p node/admin/console
  "$js/node_modules/.bin/oxlint" -D correctness -D suspicious -D eqeqeq -D no-eval -A consistent-function-scoping node/admin/console/ui deploy/server/launcher.cjs
}

step_lint_libraries() {
  .ci/clients python_lint
  .ci/clients typescript_lint
  .ci/examples lint
}

## every change

step_tests() {
  if [ -n "${MORTARMQ_SLOW_TESTS:-}" ]; then
    from_apt chromium || echo "chromium cannot be installed, so the tests of pages will be skipped"
  fi
  from_apt strace
  MORTARMQ_REQUIRE_STRACE=1 go test ./...
}

step_race() { race ./client ./client/admin ./client/task ./broker/... ./node/driver/... ./disk/... ./net/tcp; }

step_crash() { go test ./cmd/mortarmqd -run TestKill -count=1 -crash.kills 8 -crash.messages 100000 -crash.seed "$draw"; }

step_libraries() { .ci/clients libraries; }

step_random_apps() { .ci/clients random_apps; }

step_determinism() {
  sim --check-determinism --seeds 1..20 | grep -v ^deterministic
  sim --check-determinism --seeds 1..10 --cluster | grep -v ^deterministic
}

step_seeds() {
  fresh_seeds 0 99
  fresh_seeds 0 399 --machine
}

# Dense plans have almost no load and many faults, so they reach far more elections.
step_cluster_seeds() {
  fresh_seeds 0 29 --cluster
  fresh_seeds 100 299 --dense
}

## full

# The network of the systems whose poller net/tcp does not use.
step_portable() { go test -tags portable ./net/tcp ./client; }

# The cache has the results of the step race. client/core starts no goroutine.
step_race_more() {
  # shellcheck disable=SC2046 # a list
  race $(go list ./client/... | grep -v /client/core) ./node/admin/... ./gateway/... ./net/... ./cmd/mortarmq/...
  # The daemon's other tests weigh memory or count scrapes, which the race detector changes.
  go test -race -short ./cmd/mortarmqd -run 'TestKill|TestStopsClean|TestGroupKilled'
}

step_unsettled() { go test ./cmd/mortarmqd -run TestUnsettled -count=1 -v -unsettled.messages 1000000; }

step_outbox() { .ci/outbox; }

step_s3() { .ci/s3; }

step_http() { .ci/http; }

step_examples() { .ci/examples; }

step_frameworks() { .ci/clients frameworks; }

step_guides() { .ci/clients guides; }

step_packages() { .ci/packages; }

step_publish() { .ci/packages publish; }

step_upgrade() { .ci/clients upgrade voters tenants; }

step_erasure() { .ci/clients erasure; }

step_deploy() { .ci/deploy; }

step_site() {
  from_apt npm
  from_apt chromium
  .ci/site check
}

step_lint_variants() {
  tagged faults | xargs go vet -tags faults
  tagged nextformat | xargs go vet -tags nextformat
  vet_for windows/amd64
}

step_power_loss() { enumerate 4; }

step_more_seeds() {
  fresh_seeds 100 199
  fresh_seeds 30 99 --cluster
  fresh_seeds 300 999 --dense
}

step_coverage() { MORTARMQ_LONG_TESTS=1 go test ./sim -run '^TestCoverage$' -timeout 1h; }

step_planted() {
  # The simulator tries only the bugs that have a scenario. The night searches seeds for the others.
  test_planted ./sim ./node ./node/replica -run Planted -short -timeout 1h
  test_planted ./node/machine -run PlantedInOldRules
  test_planted ./node/session -run PlantedBugs
  test_planted ./scenarios -run ScenariosSee -timeout 1h
}

step_next_format() {
  go test -tags nextformat ./node/op ./node/format/... -timeout 1h
  go test -tags nextformat ./scenarios -run Scenarios/cluster_rolling_upgrade -timeout 1h
}

## nightly

step_nightly_vet() {
  go vet -tags faults ./...
  go vet -tags nextformat ./...
  for platform in darwin/arm64 linux/arm64 linux/386; do vet_for "$platform"; done
}

step_nightly_tests() {
  race ./client/core
  # The other tests would only repeat `full`, which also has TestCoverage.
  local long='testtime[.](Long|IsLong|Size)[(]'
  packages_with "$long" | MORTARMQ_LONG_TESTS=1 test_matching "$long" -skip '^TestCoverage$' -timeout 1h
}

step_nightly_clients() { .ci/clients nightly; }

step_nightly_random_apps() { .ci/clients random_apps_full; }

step_nightly_deploy() { .ci/deploy nightly; }

step_nightly_windows() { .ci/windows; }

step_nightly_services() {
  .ci/http nightly
  .ci/examples nightly
  .ci/sqs-suites
  .ci/outbox nightly
  .ci/s3 nightly
  from_apt chromium
  .ci/sso
}

step_nightly_models() {
  local model='rapid[.](Make)?Check[(]'
  # A start that destroys both slots of the superblock takes 4000 checks to find.
  packages_with "$model" | grep '^./node/store' | test_matching "$model" -count=1 -timeout 2h -rapid.checks=4000
  packages_with "$model" | grep -v '^./node/store' | test_matching "$model" -count=1 -timeout 2h -rapid.checks=1000
  # Its faults are as rare as one in 50 000 cases, each of which takes a millisecond.
  go test ./client/core -run TestConsumeProperties -count=1 -rapid.checks=100000
  echo "the other generators begin at seed $draw"
  go test ./client/task -run 'Drawn' -count=1 -first-program "$draw" -programs 1000
  go test ./client/task/internal/replay -run TestCrowdedRaces -count=1 -first-crowd "$draw" -crowds 3000
  go test ./node/replica -run TestRandomFaults -count=1 -seed "$draw" -plans 3000
}

step_nightly_fuzz() {
  grep -roE '^func Fuzz[A-Za-z0-9_]+' --include='*_test.go' . | while IFS=: read -r file name; do
    local fuzz=(go test "$(dirname "$file")" -run '^$' -fuzz "^${name#func }\$" -fuzztime 10s -fuzzminimizetime 0)
    "${fuzz[@]}" | tee "$tmp/fuzz" && continue
    # Go sometimes reports the end of -fuzztime as a failure. Only that gets a second try.
    if grep -qx ' *context deadline exceeded' "$tmp/fuzz"; then "${fuzz[@]}"; else false; fi
  done
}

# Random plans must find the bugs that have no scenario.
step_nightly_planted() {
  test_planted ./node ./node/replica -run Planted -timeout 1h
  test_planted ./sim -run PlantedSearch -v -timeout 3h
}

step_nightly_simulator() {
  enumerate 32
  go build -race -o "$tmp/sim-race" ./cmd/sim
  fresh_seeds 0 19 --check-determinism --other-program "$tmp/sim-race"
  fresh_seeds 0 9 --check-determinism --other-program "$tmp/sim-race" --cluster
}
