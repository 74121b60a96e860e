package cli

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/keyword"
	"github.com/mortarmq/mortarmq/internal/textfile"
	"github.com/mortarmq/mortarmq/net/hostport"
	"github.com/mortarmq/mortarmq/wire"
)

// commonFlags defines the flags that may come before or after the command's
// name. A flag after the name overrides the same flag before it, and both
// override the environment.
func (c *call) commonFlags(f *pflag.FlagSet) {
	value := func(now, name, fallback string) string {
		if v := c.Getenv(name); now == "" && v != "" {
			return v
		}
		return cmp.Or(now, fallback)
	}
	f.StringVar(&c.addrs, "addr", value(c.addrs, "MORTARMQ_ADDR", "127.0.0.1:7188"), "client address of the broker; separate several addresses with commas")
	f.StringVar(&c.admin, "admin", value(c.admin, "MORTARMQ_ADMIN", "127.0.0.1:7190"),
		"admin address of the broker; if you list several with commas, the leader's is used")
	f.StringVar(&c.tokenFile, "token-file", value(c.tokenFile, "MORTARMQ_TOKEN_FILE", ""), "file that holds the client token")
	c.tlsFlags.define(f, c.Getenv)
	f.BoolVar(&c.json, "json", c.json, "print JSON")
}

// resolvePaths expands ~/ in each argument and flag that is a path, and rejects
// misleading ones. It knows a path by the name of the argument or flag.
func (c *call) resolvePaths(flags *pflag.FlagSet) error {
	var errs []error
	resolve := func(path string) string {
		errs = append(errs, textfile.CheckPath(path))
		return textfile.Path(path)
	}
	isPath := regexp.MustCompile(`(?i)(^|[-_])(file|dir)$`).MatchString
	for i, name := range strings.Fields(c.command.args) {
		if isPath(name) && !strings.HasPrefix(c.args[i], "s3:") { // openStore checks the name of a bucket
			c.args[i] = resolve(c.args[i])
		}
	}
	flags.VisitAll(func(f *pflag.Flag) {
		if !isPath(f.Name) {
			return
		}
		if list, ok := f.Value.(pflag.SliceValue); ok {
			for _, path := range list.GetSlice() {
				resolve(path) // called only for its checks; ~/ is expanded later, when the file is read
			}
		} else if path := resolve(f.Value.String()); path != f.Value.String() {
			_ = f.Value.Set(path) // a path flag accepts any text
		}
	})
	return errors.Join(errs...)
}

// addrList returns the addresses of --addr.
func (c *call) addrList() ([]string, error) { return splitAddrs("--addr", c.addrs) }

// splitAddrs splits value, a comma-separated list of HOST:PORT addresses, and
// validates them. flag is the flag's name, for error messages.
func splitAddrs(flag, value string) ([]string, error) {
	var list []string
	for _, a := range strings.Split(value, ",") {
		if a = strings.TrimSpace(a); a == "" {
			continue
		}
		if err := checkAddr(flag, a); err != nil {
			return nil, err
		}
		list = append(list, a)
	}
	if len(list) == 0 {
		return nil, usagef("%s is empty", flag)
	}
	return list, nil
}

// checkAddr returns an error if addr is not HOST:PORT.
func checkAddr(flag, addr string) error {
	if err := hostport.Check(addr); err != nil {
		return usagef("%s: %v", flag, err)
	}
	return nil
}

// wordFlag wraps a flag whose value may be a keyword, such as "latest". It
// converts a keyword to lower case and trims its spaces before the flag parses
// it.
type wordFlag struct{ pflag.Value }

func (f wordFlag) Set(text string) error { return f.Value.Set(keyword.Fold(text)) }

// takeWords makes the named flags accept their keywords in any letter case.
func takeWords(f *pflag.FlagSet, names ...string) {
	for _, name := range names {
		flag := f.Lookup(name)
		flag.Value = wordFlag{flag.Value}
	}
}

// switchFlag is a wordFlag for a boolean flag. Its IsBoolFlag method makes the
// help show it as a boolean.
type switchFlag struct{ wordFlag }

func (switchFlag) IsBoolFlag() bool { return true }

// takeSwitches makes all boolean flags in f accept true and false in any letter
// case.
func takeSwitches(f *pflag.FlagSet) {
	f.VisitAll(func(flag *pflag.Flag) {
		if flag.Value.Type() == "bool" {
			flag.Value = switchFlag{wordFlag{flag.Value}}
		}
	})
}

// codeList is a flag with exit codes or HTTP statuses, such as 400,410-422. It
// may be repeated.
type codeList struct {
	lowest, highest int
	example         string
	codes           []int
}

func (l *codeList) Set(text string) error {
	for item := range strings.SplitSeq(text, ",") {
		from, to, isRange := strings.Cut(strings.TrimSpace(item), "-")
		if class, isClass := strings.CutSuffix(strings.ToLower(from), "xx"); isClass && !isRange {
			from, to = class+"00", class+"99"
		} else if !isRange {
			to = from
		}
		// Text that is not a number parses as 0, which the range check rejects.
		first, _ := strconv.Atoi(from)
		last, _ := strconv.Atoi(to)
		if first < l.lowest || last > l.highest || first > last {
			return fmt.Errorf("expected numbers or ranges from %d to %d, as in %s", l.lowest, l.highest, l.example)
		}
		for code := first; code <= last; code++ {
			l.codes = append(l.codes, code)
		}
	}
	return nil
}

func (l *codeList) String() string { return strings.Trim(fmt.Sprint(l.codes), "[]") }

func (l *codeList) Type() string { return "codes" }

func (l *codeList) has(code int) bool { return slices.Contains(l.codes, code) }

func (l *codeList) isSet() bool { return len(l.codes) > 0 }

// The default group of a queue has no name. To select it, the user gives the
// queue's name in place of the group's, together with --queue. Tables show the
// default group as "-".

// queueFlag defines --queue for a command whose first argument is a group.
func queueFlag(f *pflag.FlagSet, c *call) {
	f.BoolVar(&c.ofQueue, "queue", false, "G is the name of a queue: use its default group")
}

// group returns the group that the first argument names, in the form that
// package admin expects. With --queue, that is the queue's default group.
func (c *call) group() string {
	if c.ofQueue {
		return admin.DefaultGroup(c.args[0])
	}
	return c.args[0]
}

// groupText describes the group of the first argument for a message, such as
// `group "billing"`.
func (c *call) groupText() string {
	if c.ofQueue {
		return fmt.Sprintf("the default group of queue %q", c.args[0])
	}
	return fmt.Sprintf("group %q", c.args[0])
}

// groupOfTopic returns the group that a command about a topic is restricted to.
// With --queue, that is the topic's default group. Otherwise it is group, the
// value of --group, which may be "".
func (c *call) groupOfTopic(group string) (string, error) {
	switch {
	case !c.ofQueue:
		return group, nil
	case group != "":
		return "", usagef("--group and --queue cannot be combined: each names one group")
	}
	return admin.DefaultGroup(c.dlqTopic()), nil
}

// groupCell is a table cell with the name of a group. An empty name is printed
// as "-" in text, and stays "" in JSON.
type groupCell string

func (g groupCell) String() string {
	if g == "" {
		return emptyCell{}.String()
	}
	return string(g)
}

// setJobName returns a flag setter that stores its value in *to, and checks
// that it is a valid job name.
func setJobName(to *string) func(string) error {
	return func(name string) error {
		*to = name
		return wire.CheckJobName(name)
	}
}
