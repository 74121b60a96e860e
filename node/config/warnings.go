package config

import (
	"fmt"
	"time"
)

func (c *Config) warnf(format string, args ...any) {
	c.warnings = append(c.warnings, fmt.Sprintf(format, args...))
}

// TakeWarnings returns what the operator should be told and was not told yet:
// about the configuration, about files that were read again, and about
// certificates and tokens that expire. It must not run during a Reread.
func (c *Config) TakeWarnings(now time.Time) []string {
	c.warnOfExpiry(now)
	c.warnOfTokenExpiry(now)
	warnings := c.warnings
	c.warnings = nil
	return warnings
}
