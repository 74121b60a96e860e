package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/cmd/internal/version"
	"github.com/mortarmq/mortarmq/wire"
)

func init() { cobra.EnableCommandSorting = false } // the help lists commands in the order of commands()

const rootHelp = `mortarmq manages a MortarMQ broker, and publishes and consumes messages.

Flags may come before or after the command. --addr, --admin and --token-file
can also be set with MORTARMQ_ADDR, MORTARMQ_ADMIN and MORTARMQ_TOKEN_FILE,
and the --tls flags likewise, such as MORTARMQ_TLS_CA_FILE.

Exit codes: 0 success, 2 invalid usage or input, 3 broker unreachable,
4 rejected, 130 interrupted, 141 broken pipe.`

// run finds the command, parses its flags and runs it.
func (e *Env) run(ctx context.Context) error {
	c := &call{Env: e}
	root := c.tree()
	root.SetArgs(append([]string{}, e.Args...)) // never nil, because cobra would then use os.Args
	if err := root.ExecuteContext(ctx); err != nil {
		return usagef("%v", err)
	}
	switch {
	case c.command == nil: // cobra has already printed the help, the version or completions
		return nil
	case c.command.offline && !c.command.cleansUp:
		_, err := unlessInterrupted(ctx, func() (none struct{}, err error) { return none, c.command.run(ctx, c) })
		return err
	}
	return c.command.run(ctx, c)
}

// tree builds cobra's command tree from the table of commands. Executing the
// tree only stores the chosen command and its arguments in c, and does not run
// the command. So any error from executing it is a usage error.
func (c *call) tree() *cobra.Command {
	root := branch(&cobra.Command{Use: "mortarmq", Long: rootHelp, Version: version.String(), SilenceErrors: true, SilenceUsage: true})
	root.SetOut(c.Stdout)
	root.SetErr(c.Stderr)
	root.SetVersionTemplate("mortarmq {{.Version}}\n")
	root.SetFlagErrorFunc(flagError)
	c.commonFlags(root.PersistentFlags())
	takeSwitches(root.PersistentFlags())
	for _, row := range commands() {
		parent := root
		if first, second, ok := strings.Cut(row.name, " "); ok {
			if parent = child(root, first); parent == nil {
				parent = branch(&cobra.Command{Use: first})
				root.AddCommand(parent)
			}
			parent.Short = strings.TrimPrefix(parent.Short+", "+second, ", ")
		}
		parent.AddCommand(c.leaf(&row))
	}
	// By default, cobra exits with success when an unknown word follows
	// "completion" or "help". Make that an error.
	root.InitDefaultCompletionCmd()
	branch(child(root, "completion"))
	root.InitDefaultHelpCmd()
	child(root, "help").Args = func(_ *cobra.Command, args []string) error {
		cmd, rest, err := root.Find(args)
		if err == nil && len(rest) > 0 && cmd.HasSubCommands() {
			return unknownCommand(cmd, rest)
		}
		return err
	}
	return root
}

// leaf builds the cobra command for row, one entry of the list that commands
// returns.
func (c *call) leaf(row *command) *cobra.Command {
	word := row.name[strings.LastIndex(row.name, " ")+1:]
	cmd := &cobra.Command{Use: strings.TrimSpace(word + " " + row.args), Short: row.summary, Long: row.help()}
	cmd.Flags().SortFlags = false
	c.values = nil
	if row.flags != nil {
		row.flags(cmd.Flags(), c)
	}
	values := c.values
	if row.destructive {
		yesFlag(cmd.Flags(), c)
	}
	takeSwitches(cmd.Flags())
	c.addCompletion(cmd, row)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if !row.takes(len(args)) {
			return fmt.Errorf("usage: mortarmq %s", strings.TrimSpace(row.name+" "+row.args))
		}
		if len(args) > 1 && strings.Contains(row.args, "JOB") {
			args[1] = withoutQueue(args[0], args[1])
		}
		c.command, c.columns, c.values, c.args = row, row.columns, values, args
		return c.resolvePaths(cmd.Flags())
	}
	if row.offline || row.columns == nil { // the help hides the common flags that have no effect on this command
		cmd.SetHelpFunc(func(_ *cobra.Command, args []string) {
			cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
				f.Hidden = row.offline
				if f.Name == "json" {
					f.Hidden = row.columns == nil
				}
			})
			cmd.Root().HelpFunc()(cmd, args)
		})
	}
	return cmd
}

// withoutQueue returns the id in arg if that is QUEUE:ID, as django.tasks
// writes it. Any other argument, such as a signal's name, stays as it is.
func withoutQueue(queue, arg string) string {
	id := strings.TrimPrefix(arg, queue+":")
	if _, err := wire.ParseJobID(id); err != nil {
		return arg
	}
	return id
}

// branch makes cmd a command that needs a subcommand.
func branch(cmd *cobra.Command) *cobra.Command {
	cmd.Args, cmd.SuggestionsMinimumDistance = cobra.ArbitraryArgs, 2
	cmd.RunE = func(_ *cobra.Command, words []string) error {
		switch {
		case len(words) > 0 && words[0] == "help":
			return cmd.Help()
		case len(words) > 0:
			return unknownCommand(cmd, words)
		case cmd.HasParent():
			return fmt.Errorf("%s needs a subcommand: %s", cmd.Name(), childNames(cmd, ""))
		}
		cmd.PrintErr(cmd.UsageString())
		return usagef("no command given")
	}
	return cmd
}

// child returns the subcommand with that name, or nil.
func child(cmd *cobra.Command, name string) *cobra.Command {
	if i := slices.IndexFunc(cmd.Commands(), func(c *cobra.Command) bool { return c.Name() == name }); i >= 0 {
		return cmd.Commands()[i]
	}
	return nil
}

func childNames(cmd *cobra.Command, prefix string) string {
	var names []string
	for _, c := range cmd.Commands() {
		names = append(names, prefix+c.Name())
	}
	return strings.Join(names, ", ")
}

// unknownCommand returns the error for words that name no subcommand of cmd.
func unknownCommand(cmd *cobra.Command, words []string) error {
	prefix := strings.TrimPrefix(cmd.CommandPath()+" ", "mortarmq ")
	near := cmd.SuggestionsFor(words[0])
	for i, name := range near {
		if len(words) > 1 && child(child(cmd, name), words[1]) != nil {
			name += " " + words[1]
		}
		near[i] = fmt.Sprintf("%q", prefix+name)
	}
	switch {
	case len(near) > 0:
		return usagef("no command %q: did you mean %s?", prefix+words[0], strings.Join(near, " or "))
	case cmd.HasParent():
		return usagef("no command %q; the commands are %s", prefix+words[0], childNames(cmd, prefix))
	}
	return usagef("no command %q; mortarmq --help lists them", words[0])
}

// flagError adds a hint about --help to an error from parsing flags. If the
// command itself is mistyped, all its flags are unknown, so flagError reports
// the unknown command instead.
func flagError(cmd *cobra.Command, err error) error {
	switch words := cmd.Flags().Args(); {
	case !cmd.HasSubCommands():
		return fmt.Errorf("%w; see %s --help", err, cmd.CommandPath())
	case len(words) > 0:
		return unknownCommand(cmd, words)
	}
	return fmt.Errorf("%w; %s --help lists commands and flags", err, cmd.CommandPath())
}

// completionTimeout limits how long the shell waits for names from the broker.
var completionTimeout = 2 * time.Second

// addCompletion sets up shell completion for the first argument and the flags
// of a command. It chooses the candidates by the argument's or flag's name,
// such as TOPIC or --group. For anything else the shell offers file names.
func (c *call) addCompletion(cmd *cobra.Command, row *command) {
	topics, groups := c.completeNames(topicNames), c.completeNames(groupNames)
	words := func(list ...string) cobra.CompletionFunc {
		return cobra.FixedCompletions(list, cobra.ShellCompDirectiveNoFileComp)
	}
	first, _, _ := strings.Cut(row.args, " ")
	cmd.ValidArgsFunction = func(_ *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		switch names := (map[string]cobra.CompletionFunc{"TOPIC": topics, "NAME": topics, "QUEUE": topics, "[QUEUE]": topics, "G": groups})[first]; {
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
		flags["state"] = words("delayed", "ready", "blocked", "running", "retrying", "suspended", "held", "diverged", "dead", "cancelled")
	case "jobs search":
		flags["state"] = words("delayed", "ready", "blocked", "running", "retrying", "suspended", "held", "diverged", "done", "dead", "cancelled")
	case "jobs cancel":
		flags["state"] = words("delayed", "ready", "blocked", "running", "retrying", "suspended", "held", "diverged")
	case "jobs proceed":
		flags["state"] = words("held", "diverged")
	case "jobs wake":
		flags["state"] = words("suspended", "held", "diverged")
	case "jobs retry":
		flags["state"] = words("delayed", "retrying", "dead")
	}
	for name, f := range flags {
		_ = cmd.RegisterFlagCompletionFunc(name, f) // fails if the command has no such flag
	}
}

// completeNames returns a completion function that offers the names which list
// fetches from the broker, or none if the broker does not respond. It omits
// names with characters that a shell may interpret, because any client can
// choose a name.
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
