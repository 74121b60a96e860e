package cli

import (
	"cmp"
	stdnet "net"
	"strings"

	"github.com/spf13/pflag"
)

// commonFlags defines the flags that may stand before or behind the command. A
// flag behind the command overrides the same flag before it, and both override
// the environment.
func (c *call) commonFlags(f *pflag.FlagSet) {
	value := func(now, name, fallback string) string {
		if v := c.Getenv(name); now == "" && v != "" {
			return v
		}
		return cmp.Or(now, fallback)
	}
	f.StringVar(&c.addrs, "addr", value(c.addrs, "MORTARMQ_ADDR", "127.0.0.1:7188"), "client address of the broker; separate several addresses with commas")
	f.StringVar(&c.admin, "admin", value(c.admin, "MORTARMQ_ADMIN", "127.0.0.1:7190"),
		"admin address of the broker; of several, separated by commas, the leader's is used")
	f.StringVar(&c.tokenFile, "token-file", value(c.tokenFile, "MORTARMQ_TOKEN_FILE", ""), "file that holds the client token")
	c.tlsFlags.define(f, c.Getenv)
	f.BoolVar(&c.json, "json", c.json, "print JSON")
}

// addrList returns the addresses of --addr.
func (c *call) addrList() ([]string, error) { return splitAddrs("--addr", c.addrs) }

// splitAddrs returns the addresses in the value of a flag.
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
	if _, port, err := stdnet.SplitHostPort(addr); err != nil || port == "" {
		return usagef("%s: %q is not HOST:PORT", flag, addr)
	}
	return nil
}
