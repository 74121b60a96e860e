package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/shellword"
	"github.com/mortarmq/mortarmq/wire/api"
)

// proceedWarning is printed before jobs proceed makes a diverged workflow
// continue under the new code.
const proceedWarning = "A job that proceeds gives up its open waits, such as one for an approval, even if the answer has come. " +
	"It takes whatever path the new code takes, and a step that was renamed runs again. " +
	"If a skipped step has changed a variable of its handler, the job continues with the old value."

var jobsProceedCommand = command{name: "jobs proceed", args: "QUEUE [JOB]",
	summary: "let a diverged workflow, or all matching ones, continue under the new code",
	run:     withAdmin(jobsProceed), flags: jobsChangeFlags("diverged (held)"), destructive: true, columns: changedJobColumns,
	details: "With filters: changed.\nEach job abandons its open waits, and a step that was renamed runs again.\n" +
		"If a skipped step has changed a variable of its handler, the job continues with the old value.\n" +
		"A rollback or a patch resumes diverged jobs without these effects."}

func jobsProceed(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*jobsOptions)
	if c.selectsMany() {
		if o.State == "" {
			o.State = api.JobHeld
		}
		if !o.DryRun {
			c.notef("%s", proceedWarning)
		}
		if o.Text == "" && !o.DryRun { // with --text, changeJobs handles the confirmation, by the number of jobs
			if err := c.confirm(ctx, "Let %s of queue %q at %s proceed?", o.describe(), c.args[0], c.admin); err != nil {
				return err
			}
		}
		return c.changeJobs(ctx, "Proceed with", a.ProceedJobs)
	}
	id, opt, err := c.oneJob()
	if err != nil {
		return errOneOrMany
	}
	c.notef("%s", proceedWarning)
	if err := c.confirm(ctx, "Let job %q of queue %q at %s proceed?", id+opt.Name, c.args[0], c.admin); err != nil {
		return err
	}
	j, err := a.ProceedJob(ctx, c.args[0], id, opt)
	if err != nil {
		return err
	}
	if j.Held != nil {
		c.notef("a worker is replaying the job: it proceeds if that run diverges too")
	}
	return c.printChanged(&j)
}

var jobsWakeCommand = command{name: "jobs wake", args: "QUEUE [JOB]", summary: "replay a sleeping or diverged workflow now, or all matching ones",
	run: withAdmin(jobsWake), flags: jobsChangeFlags("suspended or diverged (held)"), columns: changedJobColumns,
	details: "With filters: changed.\nIts waits stay open. If its code no longer matches its saved steps, it diverges, and jobs proceed can move it on."}

func jobsWake(ctx context.Context, c *call, a *admin.Client) error {
	if c.selectsMany() {
		return c.changeJobs(ctx, "Wake", a.WakeJobs)
	}
	id, opt, err := c.oneJob()
	if err != nil {
		return errOneOrMany
	}
	j, err := a.WakeJob(ctx, c.args[0], id, opt)
	if err != nil {
		return err
	}
	return c.printChanged(&j)
}

// noteWorkflow prints hints to stderr after jobs show: how to fix a workflow
// that has diverged, and why its steps are missing.
func (c *call) noteWorkflow(j *api.Job) {
	queue := shellword.Quote(c.args[0])
	if j.Held != nil {
		c.notef("%s", strings.Join([]string{
			"the job has diverged: the code no longer matches its saved steps. Follow the advice of its error, or do one of the following:",
			"  roll the deploy back, or deploy code that keeps the old path with patched()",
			fmt.Sprintf("  mortarmq jobs proceed %s %s   (it abandons its open waits, and continues under the new code, which can repeat an effect)", queue, j.ID),
			fmt.Sprintf("  mortarmq jobs cancel %s %s", queue, j.ID),
		}, "\n"))
	}
	if j.StepsGone {
		gone := "steps, signals and result"
		if j.Result != nil { // the result can outlive the steps, which a history over its size limit drops first
			gone = "steps and signals"
		}
		c.notef("the %s of this workflow are gone: they stay for keep_finished_ms, "+
			"or within the history's time and budget if the queue has history_steps (mortarmq topics set %s history_steps=true)", gone, queue)
	}
}
