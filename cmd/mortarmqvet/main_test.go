package main

import (
	"testing"

	"golang.org/x/tools/go/analysis/analysistest"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

// The handlers import the real package task, so the test needs this module.
func TestOnlyMistakenHandlersAreReported(t *testing.T) {
	testtime.Heavy(t)
	analysistest.Run(t, "../..", analyzer, "./cmd/mortarmqvet/testdata")
}
