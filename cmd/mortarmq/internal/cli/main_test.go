package cli

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

func TestMain(m *testing.M) {
	testtime.Overlap()
	m.Run()
}
