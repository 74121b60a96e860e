// Command mortarmqvet reports each step that changes a variable which its
// handler uses afterwards. A replay skips the step, and would continue with the
// old value. The worker cannot notice that, since a program cannot look into a
// closure.
//
// In a module that requires MortarMQ:
//
//	go get -tool github.com/mortarmq/mortarmq/cmd/mortarmqvet
//	go tool mortarmqvet ./...
//
// It also works as the -vettool of go vet.
package main

import "golang.org/x/tools/go/analysis/singlechecker"

func main() { singlechecker.Main(analyzer) }
