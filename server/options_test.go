//go:build linux || darwin

package server

import (
	"io"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/node"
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
	names = append(names, "../cmd/mortarmqd/daemon.go", "../cmd/mortarmqd/descriptors.go")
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

// localKeys are patterns for the keys that members do not compare.
var localKeys = strings.Fields(`node_id peers join bootstrap advertise leader_priority *_timeout_ms restart_wait_ms cluster_secret_file
	listen_* tls_* http_* admin_* sqs_* log_* audit_* metrics_enabled allow_anonymous max_connections
	data_dir segment_max_bytes metadata_snapshot_records storage_reserve format_version`)

// Goal: each key is either compared with the leader's or declared as local, so
// that a new key cannot be forgotten.
func TestKeysAreComparedOrLocal(t *testing.T) {
	c, err := config.Load([]string{"--data-dir", t.TempDir()}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	var table strings.Builder
	if err := c.Print(&table); err != nil {
		t.Fatal(err)
	}
	compared := map[string]bool{}
	for _, key := range new(node.Config).LeaderKeys() {
		compared[key.Name] = true
	}
	compared["token_digest_file"] = compared["users_file"] // both files yield the users
	for row := range strings.Lines(table.String()) {
		name, _, _ := strings.Cut(row, "\t")
		isLocal := slices.ContainsFunc(localKeys, func(pattern string) bool {
			matches, _ := filepath.Match(pattern, name)
			return matches
		})
		if isLocal == compared[name] {
			t.Errorf("%s must be in exactly one of node.Config.LeaderKeys and localKeys", name)
		}
		delete(compared, name)
	}
	if len(compared) > 0 {
		t.Errorf("these are compared, but are not keys: %v", compared)
	}
}
