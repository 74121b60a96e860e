package config

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/internal/keyword"
	"github.com/mortarmq/mortarmq/node/cluster/membership"
)

// ErrHelp is what Load returns for --help.
var ErrHelp = pflag.ErrHelp

// Load builds the configuration from the command line args, the MORTARMQD_*
// environment variables, and the configuration file that either of them names.
// For --help it writes the help text to usage, and returns ErrHelp.
func Load(args []string, usage io.Writer) (*Config, error) {
	return load(args, processEnvironment(), usage)
}

func load(args []string, env environment, usage io.Writer) (*Config, error) {
	c := withDefaults()
	flags, promote := c.flagSet(), new(membership.PromoteFlags)
	flags.AddFlagSet(promoteFlags(promote))
	set := func(f *pflag.Flag, text string) error {
		if f.Value.Type() == "bool" {
			text = keyword.Fold(text)
		}
		return flags.Set(f.Name, text)
	}
	if err := flags.ParseAll(args, set); err != nil {
		if errors.Is(err, pflag.ErrHelp) {
			writeHelp(usage, c.flagSet(), promoteFlags(promote))
			return nil, ErrHelp
		}
		return nil, flagError(err)
	}
	if c.VersionOnly {
		return c, nil
	}
	if err := c.readCommand(flags, promote); err != nil {
		return nil, err
	}

	c.file = cmp.Or(flags.Lookup("config").Value.String(), env.variables[configVariable])
	if c.file != "" {
		if err := c.readFile(c.file); err != nil {
			return nil, err
		}
	}
	c.readVariables(env)
	for _, k := range keys {
		if f := flags.Lookup(flagName(k.name)); f.Changed {
			c.values[k.name] = value{text: f.Value.String(), source: "flag"}
		}
	}
	if flags.Changed("health-check") {
		return c, c.resolveHealthCheck()
	}
	if err := c.checkOtherVariables(env); err != nil {
		return nil, err
	}
	return c, c.resolve(env)
}

func withDefaults() *Config {
	c := &Config{values: map[string]value{}}
	for _, k := range keys {
		c.values[k.name] = value{text: k.fallback, source: "default"}
	}
	return c
}

// flagSet returns the broker's flags. A flag that is not a configuration key,
// such as --version, is bound directly to its field of c.
func (c *Config) flagSet() *pflag.FlagSet {
	flags := pflag.NewFlagSet("mortarmqd", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.SortFlags = false
	flags.String("config", "", "JSON file with these settings, named with underscores; environment variables and flags override it")
	flags.BoolVar(&c.CheckOnly, "check-config", false, "check the configuration, print every setting with its source, and exit")
	flags.StringVar(&c.HealthCheck, "health-check", "",
		"ask the broker that runs with this configuration whether it is ready, live or healthy, and exit with 0 or 1")
	flags.Lookup("health-check").NoOptDefVal = "ready"
	flags.BoolVar(&c.LocalCluster, "local-cluster", false, "start a three-node cluster on this machine, for experiments")
	flags.BoolVar(&c.LocalNode, "local-node", false, "")
	flags.Lookup("local-node").Hidden = true
	flags.BoolVar(&c.Grow, "grow-to-cluster", false,
		"start this cluster node from a copy of a single node's data directory; all three nodes need the same copy")
	flags.BoolVar(&c.AcceptJoins, "accept-joins", false, "prepare a single node's data directory, so that the nodes in join can join it; needed once")
	flags.BoolVar(&c.Shrink, "shrink-and-accept-data-loss", false,
		"permanently turn a cluster node into a single node; data that only the other nodes have is lost")
	flags.BoolVar(&c.VersionOnly, "version", false, "print the version and exit")
	for _, k := range keys {
		flags.String(flagName(k.name), k.fallback, k.usage)
		if k.isSwitch {
			flags.Lookup(flagName(k.name)).NoOptDefVal = "true"
		}
	}
	return flags
}

// resolveHealthCheck resolves only what --health-check needs to reach the admin
// port: its address and TLS. The running broker may have flags that the check
// was not given, so the rest of the configuration need not be consistent.
func (c *Config) resolveHealthCheck() error {
	c.HealthCheck = keyword.Fold(c.HealthCheck)
	if !slices.Contains([]string{"ready", "live", "healthy"}, c.HealthCheck) {
		return fmt.Errorf("--health-check: %q is not one of ready, live, healthy", c.HealthCheck)
	}
	if err := c.checkValues(); err != nil {
		return err
	}
	c.ListenAdmin = c.values["listen_admin"].text
	if err := checkAddr("listen_admin", c.ListenAdmin); err != nil {
		return err
	}
	return c.resolveTLS()
}

func flagName(key string) string { return strings.ReplaceAll(key, "_", "-") }

// argumentError returns the error for a command-line argument that is neither a
// flag nor a command.
func argumentError(flags *pflag.FlagSet, argument string) error {
	advice := "settings are flags; see mortarmqd --help"
	flags.Visit(func(f *pflag.Flag) {
		if f.NoOptDefVal != "" && f.Value.Type() == "string" {
			advice = fmt.Sprintf("if it is the value of --%s, write --%[1]s=VALUE", f.Name)
		}
	})
	return fmt.Errorf("unexpected argument %q: %s", argument, advice)
}

// flagError improves the flag library's message with what was probably meant.
func flagError(err error) error {
	var unknown *pflag.NotExistError
	if errors.As(err, &unknown) {
		name := strings.ReplaceAll(unknown.GetSpecifiedName(), "-", "_")
		if l, ok := laterByName(name); ok {
			return fmt.Errorf("--%s: %s", unknown.GetSpecifiedName(), l.why)
		}
		if near := nearestKey(name); near != "" {
			return fmt.Errorf("unknown flag --%s: did you mean --%s?", unknown.GetSpecifiedName(), flagName(near))
		}
		return fmt.Errorf("unknown flag --%s; see mortarmqd --help", unknown.GetSpecifiedName())
	}
	return err
}
