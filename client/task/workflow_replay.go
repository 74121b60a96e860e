package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/internal/unexported"
	"github.com/mortarmq/mortarmq/internal/workflow"
	"github.com/mortarmq/mortarmq/wire"
)

// errRunAgain ends a run whose replay was only blocked. Another follows
// immediately, in the same delivery.
var errRunAgain = errors.New("mortarmq: the replay begins again")

// checkCure is what messages recommend to a task whose replays are not checked.
const checkCure = `Edition: "0.9" with its rule CheckReplay`

var errUnchecked = errors.New(`it needs CheckReplay, in the options of a strict app or task: use Edition: "0.9"`)

// These follow the names of the calls that a replay has not made.
const (
	lackingCure = "To recover this job: if these calls are items of a loop, make the code visit the saved items first and in the printed " +
		"order, and do not retire them, which can overpay. If a deploy has changed its calls, roll it back, or list a call that " +
		"was really removed in Options.RetiredCalls. Or cancel the job. " +
		"`mortarmq jobs proceed` ignores the missing calls, so it can repeat an effect or overpay. " +
		"To prevent this in other jobs: sort the items of a loop, such as the keys of a map, or choose them in a step behind task.Patched."
	guessRisk = "if later calls depend on them, as with a running total, the job can repeat an effect or overpay; " +
		"sort the items of a loop, and use edition 0.9, which holds such a job"
)

// Patched tells old runs of a workflow from new ones, so that a change of its
// code holds none of them:
//
//	threshold := 50
//	if task.Patched(ctx, "higher-threshold") {
//		threshold = 200
//	}
//
// It is false in a run that is replaying when it first gets here, and otherwise
// true, also without a job. The answer is saved, and stays until a restart.
// Once App.Check finds no false answer, remove the old path and list name in
// Options.RetiredPatches.
//
// It needs CheckReplay, and must be called outside steps. Otherwise the run
// fails.
func Patched(ctx context.Context, name string) bool {
	r := runOf(ctx)
	if r == nil {
		return true
	}
	if r.refuseInSubscriber(name) != nil {
		return false
	}
	err := wire.CheckStepName([]byte(name))
	if step := ctx.Value(stepKey{}); step != nil {
		err = fmt.Errorf("it is inside step %q, which a later run skips: move it out", step)
	} else if !r.isChecked {
		err = errUnchecked
	}
	if err != nil {
		_ = r.endWith(r.judge(mistakef("mortarmq: the patch %q: %w", name, err)))
		return false
	}
	return r.replay.Patched(name)
}

// requireCheck ends a run that uses a function without CheckReplay.
func (r *run) requireCheck(function string) error {
	if err := r.refuseInSubscriber(function); err != nil || r.isChecked {
		return err
	}
	return r.endWith(r.judge(mistakef("mortarmq: %s: %w", function, errUnchecked)))
}

// PatchNames is a list of patches that leaves Options comparable. Get it from
// Patches.
type PatchNames struct{ lines string }

// Patches returns the names for Options.RetiredPatches.
func Patches(names ...string) PatchNames { return PatchNames{strings.Join(names, "\n")} }

func (p PatchNames) list() []string {
	if p.lines == "" {
		return nil
	}
	return strings.Split(p.lines, "\n")
}

// beginReplay follows load. rerun may be nil.
func (r *run) beginReplay(rerun replay.Rerun) {
	route := r.route
	retired := route.RetiredPatches.list()
	// Without the second part, the deploy that adds both a patch and the check
	// would let its old workers mix the two paths.
	r.isChecked = r.rules.has(RuleCheckReplay) || len(replay.Binding(r.page.Patches, retired)) > 0
	r.isChecked = r.isChecked || r.isDry // App.Check also looks at the tasks without the option
	opt := replay.Options{Checks: r.isChecked && !r.page.Proceed, Retired: retired, Timeout: route.Timeout}
	if r.facts.isStamped() && r.rules.has(RuleKeepRaces) {
		r.clock = replay.NewClock(r.page)
		opt.Clock, opt.Stamps, opt.WasSkipped = r.clock, r.facts.stamps, r.facts.wasSkipped
		opt.Arguments, opt.OnDisorder, opt.OnEarlyCall = r.args, r.warnOfDisorder, r.warnOfEarlyCall
		opt.Complete = r.rules.has(RuleCompleteReplay)
		opt.IsRetired = func(c replay.Call) bool { return r.retired.match(c.Name) != "" }
	}
	switch {
	case rerun != nil:
		r.replay = rerun(r.page, opt)
	case r.clock != nil:
		r.replay = replay.NewSequencer(r.page, opt)
	default:
		r.replay = newLegacyEngine(r.page, opt)
	}
	r.decideOnStarts()
}

func (r *run) isReordered() bool {
	sequencer, ok := r.replay.(*replay.Sequencer)
	return ok && sequencer.IsReordered()
}

// describeGuess returns "" unless a guess has let the replay pass saved calls.
func (r *run) describeGuess() string {
	if sequencer, ok := r.replay.(*replay.Sequencer); ok {
		if calls := sequencer.Guessed(); calls != nil {
			return fmt.Sprintf("without the saved calls %s, as if they were removed or their order did not matter", replay.List(calls))
		}
	}
	return ""
}

// warnOfGuess precedes everything new that a run does.
func (r *run) warnOfGuess() {
	if r.isDry || r.hasGuessed.Load() {
		return
	}
	if guess := r.describeGuess(); guess != "" {
		r.warn("a guess in a replay", fmt.Errorf("job %s goes on %s: %s", r.id, guess, guessRisk))
		r.hasGuessed.Store(true)
	}
}

func (r *run) warnOfEarlyCall() {
	r.warn("reordered branches", errors.New("a new call runs before the saved calls of other branches, "+
		"so the job can overpay if they share a running total: compute the amounts in one step before the branches begin"))
}

func (r *run) warnOfDisorder(problem string) {
	r.warn("the order of a replay", fmt.Errorf("%s, so a native race between them could get another winner: "+
		"move slow code into a step, and use a step's timeout in place of a race", problem))
}

// request waits until the replay lets a call go on. A divergence ends the run.
func (r *run) request(ctx context.Context, c replay.Call, inBranch bool) error {
	err := r.replay.Request(ctx, c, inBranch)
	if d, ok := err.(*replay.Divergence); ok {
		return r.diverge(d)
	}
	return err
}

// misfit ends a checked run that cannot read what an earlier one has saved, so
// that its job is held. In any other run it returns err, which may be nil.
func (r *run) misfit(err error) error {
	if err == nil || !r.replay.Checks() || r.hasGoneOn.Load() {
		return err
	}
	d := r.replay.Divergence(replay.Call{})
	d.Problem, d.IsOfType = err.Error(), !errors.Is(err, errOtherKind) && !errors.As(err, new(mistake))
	return r.diverge(d)
}

func (r *run) diverge(d *replay.Divergence) error {
	version := r.app.opt.Version
	if r.delivery != nil {
		version = cmp.Or(unexported.Of(r.delivery).WorkerVersion(), version)
	}
	cure := "Roll the deploy back, or keep the old path for old runs with task.Patched. " +
		"If the code is unchanged, put what differs between runs into a step, such as a query, the time or the order of a map."
	if d.Lacking != nil {
		cure = lackingCure
	}
	if d.IsOfType {
		cure = "Use code that accepts what is saved: for example, add a field in place of changing the type of one."
	}
	if d.Patch != "" {
		cure = "Roll forward to the code with task.Patched, or if that was removed, list the patch in Options.RetiredPatches."
	}
	if d.RetiredEarly != "" {
		cure = "Roll back to the code with task.Patched, until no job is on the old path."
	}
	cure = cmp.Or(d.Cure, cure)
	if r.clock != nil && d.Mismatch == "" && r.replay.HasBranches() {
		cure += " If it races a step against a timer, give the step a timeout with StepOptions.Timeout instead."
	}
	if d.MayBeBlocked {
		cure += " Take a semaphore before its goroutine starts, as errgroup's SetLimit does."
	}
	if r.delivery != nil && !d.IsOfType && !d.OmitsProceed && d.Lacking == nil {
		cure += fmt.Sprintf(" To go on under this code, run: mortarmq jobs proceed %s %s", r.queue, r.delivery.JobID())
	}
	return r.endWith(&workflow.Diverged{Err: fmt.Errorf("task %s (version %s) has diverged: %w\n  %s", r.task, cmp.Or(version, "unknown"), d, cure)})
}

// divergenceIn returns the cause of a run that has diverged, or nil.
func divergenceIn(err error) *replay.Divergence {
	d, _ := errors.AsType[*replay.Divergence](err)
	return d
}

// endReplay follows the function, whose error is err. A return is new as a call
// is, and so is an error that would end the job.
func (r *run) endReplay(ctx context.Context, err error) {
	if r.endWith(nil) != nil {
		return
	}
	isFinal := err != nil && r.replay.IsReplaying() && r.isFinalError(ctx, err)
	if err == nil || isFinal {
		refusal := r.replay.Request(context.WithoutCancel(ctx), replay.Return, false)
		if d := divergenceIn(refusal); d != nil {
			if isFinal && d.Wanted == replay.Return {
				d.Problem, d.IsOfType = err.Error(), errors.Is(err, errWrongArguments)
			}
			refusal = r.diverge(d)
		}
		if r.endWith(refusal) == nil {
			r.warnOfGuess()
		}
	}
	_ = r.endWith(r.storeDeferredStatus(ctx, true))
}

// isFinalError reports whether no retry under this code would do better.
func (r *run) isFinalError(ctx context.Context, err error) bool {
	isTold := slices.ContainsFunc(r.toldFailures(), func(f *toldFailure) bool { return errors.Is(err, f.err) })
	return isTold || settlementOf(err) == core.SettleReject || r.rejects(ctx, err) || r.endsUnlisted(ctx, err) || errors.Is(err, errWrongArguments)
}

// saveDecisions saves the failures that the function has caught, and the
// answers of its patches. It precedes every new effect, which may depend on
// them.
func (r *run) saveDecisions(ctx context.Context) error {
	r.saving.Lock()
	defer r.saving.Unlock()
	// The end of a run frees its semaphores, so a branch may get to a patch
	// that no replay would. These answers are older than the end, if
	// saveFailures finds none.
	unsaved := r.replay.TakeUnsaved()
	if err := r.saveFailures(ctx); err != nil || !r.isChecked {
		return err
	}
	for _, p := range unsaved {
		o, err := r.change(ctx, request{Action: wire.WorkflowPatch, Name: p.Name, Value: strconv.AppendBool(nil, p.Value), Waived: p.Waived})
		if err == nil && o.Patch.Value != p.Value {
			err = client.Release(fmt.Errorf("the patch %q has another saved answer, so the run begins again", p.Name))
		}
		if err != nil {
			return r.endWith(err)
		}
	}
	return nil
}
