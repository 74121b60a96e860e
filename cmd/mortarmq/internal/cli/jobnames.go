package cli

import (
	"encoding/json"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

// setJobName returns the function of a flag whose value is the name of a job.
func setJobName(to *string) func(string) error {
	return func(name string) error {
		*to = name
		return wire.CheckJobName(name)
	}
}

// hasJobName reports whether a line that describes a message has a name.
func hasJobName(text []byte) bool {
	var line jsonLine
	return json.Unmarshal(text, &line) == nil && line.has("name")
}

// withNameFlag adds --name to the flags of a command about one job.
func withNameFlag(flags func(*pflag.FlagSet, *call)) func(*pflag.FlagSet, *call) {
	return func(f *pflag.FlagSet, c *call) {
		flags(f, c)
		f.Func("name", "the job with this `name`, in place of its id", setJobName(&c.values.(*jobsOptions).name))
	}
}

// oneJob returns the id and the options for the job that a command names. The
// id is "" if --name stands for it.
func (c *call) oneJob() (string, client.JobOptions, error) {
	o := c.values.(*jobsOptions)
	opt := client.JobOptions{Group: o.Group, Name: o.name}
	switch selects := o.selects(); {
	case !selects && len(c.args) == 1 && o.name != "":
		return "", opt, nil
	case !selects && len(c.args) == 2 && o.name == "" && c.args[1] != "":
		return c.args[1], opt, nil
	}
	return "", opt, usagef("name one job, by its id or with --name")
}
