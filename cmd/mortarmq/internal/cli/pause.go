package cli

import (
	"context"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	pauseHelp  = "Running jobs finish, and publishes are stored. result is paused."
	resumeHelp = "result is resumed, or paused if another pause applies: a topic and each of its groups have their own."
)

func topicsPause(ctx context.Context, c *call, a *admin.Client) error {
	return c.printPause(a.Pause(ctx, c.args[0], ""))
}

func topicsResume(ctx context.Context, c *call, a *admin.Client) error {
	return c.printPause(a.Resume(ctx, c.args[0], ""))
}

func groupsPause(ctx context.Context, c *call, a *admin.Client) error {
	return c.printPause(a.PauseGroup(ctx, c.group()))
}

func groupsResume(ctx context.Context, c *call, a *admin.Client) error {
	return c.printPause(a.ResumeGroup(ctx, c.group()))
}

func (c *call) printPause(p api.Pause, err error) error {
	if err != nil {
		return err
	}
	if p.Note != "" {
		c.notef("%s", p.Note)
	}
	result := "resumed"
	if p.Paused {
		result = api.StatePaused
	}
	t := c.table()
	t.row(result)
	return t.print()
}
