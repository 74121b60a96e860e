# The things that one types. `make` alone lists them.
.PHONY: help build run test short race lint sim planted scenarios ci full nightly

help: ## list these
	@grep -E '^[a-z]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | sort

build: ## all programs into bin/
	go build -o bin/ ./cmd/...

run: ## a broker on ./data
	go run ./cmd/mortarmqd

test: ## the quick tests, and a sample of the long ones
	go test ./...

short: ## the tests that take seconds, and style
	go test -short . ./sim/planted/... ./wire/... ./node/... ./server ./client/... ./checker ./cmd/sim

race: ## the tests of what has goroutines, under the race detector
	go test -race -short ./disk/... ./net/... ./client/... ./broker/... ./node/driver/... ./node/admin/... ./cmd/mortarmq/...

lint: ## format, style, types and linters
	bash .ci/run quick

sim: ## 100 seeds of the simulator
	go run ./cmd/sim --seeds 1..100

planted: ## the planted bugs that have a scenario
	go test -tags faults -overlay "$$(go run ./sim/planted/mkoverlay)" ./sim ./node ./node/replica -run Planted -short

scenarios: ## the regressions
	go test ./scenarios -run .

ci: ## everything that must hold before a change lands
	bash .ci/run

full: ## that, and the slow tests, frameworks and planted bugs
	bash .ci/run full

nightly: ## all of that, with fresh seeds, fuzzing and long property tests
	bash .ci/run nightly
	bash .ci/seeds
