//go:build linux || darwin || windows

package broker

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"runtime/debug"

	"github.com/mortarmq/mortarmq/disk/memorydisk"
	"github.com/mortarmq/mortarmq/node/config"
	"github.com/mortarmq/mortarmq/server"
)

// Options configure a Broker. Either Dir or InMemory must be set.
type Options struct {
	// Dir is the data directory. It is created if it does not exist.
	Dir string
	// InMemory keeps all data in memory, where it is lost with Close. It is for
	// tests, and for a single node.
	InMemory bool
	// Config maps configuration keys of mortarmqd (configuration.md, "Keys") to
	// values. Write a value as you would for the key's command-line flag, and a
	// list as JSON. The defaults are those of mortarmqd, except that
	// listen_client, listen_admin and listen_http have no default, so no port
	// is opened. Use Dir and Log instead of data_dir, log_level and log_format.
	Config map[string]string
	// Log gets the broker's log. Default slog.Default().
	Log *slog.Logger
}

// Validate returns an error if Open would reject the options.
func (o Options) Validate() error {
	_, err := o.config()
	return wrap(err)
}

func (o Options) config() (*config.Config, error) {
	if o.InMemory == (o.Dir != "") {
		return nil, errors.New("set either Options.Dir or Options.InMemory")
	}
	for _, key := range []string{"data_dir", "log_level", "log_format"} {
		if _, ok := o.Config[key]; ok {
			return nil, fmt.Errorf("%s: use Options.Dir and Options.Log instead", key)
		}
	}
	values := map[string]string{}
	maps.Copy(values, o.Config)
	// Set data_dir before the configuration is validated, because the rules for
	// JWTs depend on a secret in the data directory. The path is made absolute,
	// because a "~" in data_dir would be expanded.
	if dir, err := filepath.Abs(o.Dir); err == nil && !o.InMemory {
		values["data_dir"] = dir
	}
	c, err := config.FromValues(values)
	if err != nil {
		return nil, err
	}
	c.DataDir, c.ListenClient, c.ListenAdmin = o.Dir, o.Config["listen_client"], o.Config["listen_admin"]
	if c.ListenPeer != "" && (o.InMemory || c.ListenClient == "") {
		return nil, errors.New("a node with peers or join needs Options.Dir and listen_client")
	}
	if c.HTTPByDefault() {
		c.HTTP.Listen = ""
	}
	if c.ListenPeer != "" && c.HTTP.Listen != "" && c.ListenAdmin == "" {
		return nil, errors.New("listen_http: in a cluster all nodes need listen_admin, because followers ask the leader there")
	}
	return c, nil
}

// These limit the files and connections that the broker keeps open. They are
// low, because the broker shares the limit of open files with the host program.
const (
	segmentsOpen = 256
	strangersMax = 64 // connections that have not authenticated yet
	closingMax   = 32
)

func (o Options) server(c *config.Config) server.Options {
	s := server.Options{Version: version(), Log: o.Log, Pipes: c.ListenPeer == "", Limits: server.Limits{
		Segments: segmentsOpen, Clients: c.MaxConnections, Strangers: strangersMax, Accepted: c.MaxConnections + strangersMax + closingMax,
	}}
	if s.Log == nil {
		s.Log = slog.Default()
	}
	if o.InMemory {
		s.Disk = memorydisk.New()
	}
	return s
}

// version returns the version of this module in the program.
func version() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range info.Deps {
			if m.Path == "github.com/mortarmq/mortarmq" {
				return m.Version
			}
		}
	}
	return "devel"
}
