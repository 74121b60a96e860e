package testtime

import (
	"flag"
	"os"
	"runtime"
	"strconv"
	"testing"
)

// longVariable switches the long tests on.
const longVariable = "MORTARMQ_LONG_TESTS"

// overlapMin is how many parallel tests run at once, however few cores there
// are.
const overlapMin = 4

// IsLong reports whether the long tests are switched on.
func IsLong() bool {
	on, _ := strconv.ParseBool(os.Getenv(longVariable))
	return on
}

// Long skips a test unless the long tests are switched on. cost says what takes
// the time.
func Long(t testing.TB, cost string) {
	t.Helper()
	if !IsLong() {
		t.Skipf("%s: set %s=1", cost, longVariable)
	}
}

// Size returns usual, or long if the long tests are switched on.
func Size(usual, long int) int {
	if IsLong() {
		return long
	}
	return usual
}

// Overlap raises the default of -parallel, which is the number of cores. It is
// for the TestMain of a package whose tests wait for processes and timers.
func Overlap() {
	if err := flag.Set("test.parallel", strconv.Itoa(max(overlapMin, runtime.GOMAXPROCS(0)))); err != nil {
		panic(err)
	}
}
