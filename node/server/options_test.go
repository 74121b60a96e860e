//go:build linux || darwin

package server

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/node/config"
)

// Goal: a reserve of 0, in either form, keeps nothing free, and is not the
// default.
func TestReserveOfNothing(t *testing.T) {
	for text, want := range map[string]config.Reserve{
		"0":         {Percent: -1, Bytes: -1},
		"0%":        {Percent: -1, Bytes: -1},
		"0%,10GiB":  {Percent: -1, Bytes: -1},
		"10%,10GiB": {Percent: 10, Bytes: 10 << 30},
		"5%":        {Percent: 5, Bytes: -1},
	} {
		r, err := config.ParseReserve(text)
		if err != nil || storeReserve(r) != want {
			t.Errorf("%s: %+v %v, want %+v", text, storeReserve(r), err, want)
		}
	}
}

// Goal: every key of the configuration is used by the program.
func TestKeysHaveEffects(t *testing.T) {
	names, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	names = append(names, "../../cmd/mortarmqd/daemon.go", "../../cmd/mortarmqd/descriptors.go")
	var code strings.Builder
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		code.Write(text)
	}
	fields := reflect.TypeFor[config.Config]()
	for i := range fields.NumField() {
		name := fields.Field(i).Name
		if fields.Field(i).IsExported() && !regexp.MustCompile(`\.`+name+`\b`).MatchString(code.String()) {
			t.Errorf("neither this package nor mortarmqd uses Config.%s", name)
		}
	}
}
