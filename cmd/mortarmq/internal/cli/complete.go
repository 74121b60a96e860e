package cli

import (
	"context"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client/admin"
)

// completionTimeout limits how long the shell waits for names from the broker.
var completionTimeout = 2 * time.Second

// addCompletion tells cobra what the first argument and the flags of a command
// can be. It goes by their names. For the rest the shell offers files.
func (c *call) addCompletion(cmd *cobra.Command, row *command) {
	topics, groups := c.completeNames(topicNames), c.completeNames(groupNames)
	words := func(list ...string) cobra.CompletionFunc {
		return cobra.FixedCompletions(list, cobra.ShellCompDirectiveNoFileComp)
	}
	first, _, _ := strings.Cut(row.args, " ")
	cmd.ValidArgsFunction = func(_ *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		switch names := (map[string]cobra.CompletionFunc{"TOPIC": topics, "NAME": topics, "QUEUE": topics, "G": groups})[first]; {
		case names == nil && len(args) < row.argCount():
			return nil, cobra.ShellCompDirectiveDefault
		case names != nil && len(args) == 0 && row.name != "topics create":
			return names(cmd, args, prefix)
		}
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	flags := map[string]cobra.CompletionFunc{
		"topic": topics, "group": groups, "from": words("earliest", "latest"), "format": words("plain", "tsv", "json"),
		"state": words("live", "redriven", "purged", "all"), "to": words(),
	}
	switch row.name {
	case "dlq redrive":
		flags["to"] = topics
	case "groups reset":
		flags["to"] = flags["from"]
	case "jobs list":
		flags["state"] = words("delayed", "ready", "blocked", "running", "retrying", "dead", "cancelled")
	case "jobs cancel":
		flags["state"] = words("delayed", "ready", "blocked", "running", "retrying")
	case "jobs retry":
		flags["state"] = words("delayed", "retrying", "dead")
	}
	for name, f := range flags {
		_ = cmd.RegisterFlagCompletionFunc(name, f) // the command has no such flag
	}
}

// completeNames offers the names that the broker lists, or none if it does not
// answer. Any client can choose a name, so those are left out that mean
// something to a shell.
func (c *call) completeNames(list func(context.Context, *admin.Client) []string) cobra.CompletionFunc {
	special := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("._-/", r)
	}
	return func(cmd *cobra.Command, _ []string, prefix string) (names []string, _ cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
		defer cancel()
		if a, err := c.adminClient(ctx); err == nil {
			names = slices.DeleteFunc(list(ctx, a), func(name string) bool {
				return !strings.HasPrefix(name, prefix) || strings.ContainsFunc(name, special)
			})
		}
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}

func topicNames(ctx context.Context, a *admin.Client) (names []string) {
	list, _ := a.Topics(ctx)
	for _, t := range list {
		names = append(names, t.Name)
	}
	return names
}

func groupNames(ctx context.Context, a *admin.Client) (names []string) {
	list, _ := a.Groups(ctx, "")
	for _, g := range list {
		if g.Group != "" {
			names = append(names, g.Group)
		}
	}
	return names
}
