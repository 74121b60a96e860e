//go:build linux

package randomapps

import (
	"flag"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

var (
	programs  = flag.String("programs", "", "a directory with the programs of testdata/app and their libraries: see .ci/clients")
	firstSeed = flag.Uint64("seed", 1, "the first seed")
	whole     = flag.Bool("whole", false, "run as many seeds as it takes to cover all pairs")
	keep      = flag.Bool("keep", false, "also keep the files of rounds without findings")
	noShrink  = flag.Bool("noshrink", false, "print all findings, and run no second round")
)

// appRows returns rows that cover the pairs of an application's features. Seeds
// take them in turn.
func appRows(language string) []row {
	ofApps, _ := dimensionsOf(language)
	return cover(ofApps, row{languageFeature(language)}, rand.New(rand.NewPCG(0, 0)))
}

func draw(language string, d disturbance, seed uint64) application {
	salt := uint64(crc32.ChecksumIEEE([]byte(language + d.name)))
	apps := appRows(language)
	app := append(row{languageFeature(language)}, apps[(seed+salt)%uint64(len(apps))]...)
	_, ofTasks := dimensionsOf(language)
	rng := rand.New(rand.NewPCG(seed, salt))
	a := application{language: language, disturbance: d, app: app, tasks: drawTasks(ofTasks, app, rng)}
	a.subscribers, a.syncs, a.hasLargeItem = drawSubscribers(language, rng), rng.IntN(2) == 0, rng.IntN(2) == 0
	a.namesGroup = rng.IntN(2) == 0
	// The other app and its rival cost further processes. So each disturbance
	// has them in only one of the three libraries, and the seeds take these in
	// turn.
	turn := seed + uint64(crc32.ChecksumIEEE([]byte(d.name)))
	a.hasOtherApp = d.name == "deploy" || languages[turn%3] == language
	return a
}

// Goal: the promises of the manual hold for each pair of features, under each
// disturbance, in each language.
func TestRandomApps(t *testing.T) {
	if *programs == "" {
		t.Skip("run it with .ci/clients random_apps")
	}
	var covered coverage
	t.Cleanup(func() { t.Log(covered.String()) })
	for _, d := range disturbances {
		for _, language := range languages {
			seeds := uint64(1)
			if *whole {
				seeds = uint64(len(appRows(language)))
			}
			for seed := *firstSeed; seed < *firstSeed+seeds; seed++ {
				t.Run(fmt.Sprintf("%s,%s,%d", language, d.name, seed), func(t *testing.T) {
					if _, err := os.Stat(filepath.Join(*programs, celery)); language == celery && err != nil {
						t.Skip("Celery runs with ROUNDS=celery, and with the slow tests")
					}
					t.Parallel()
					a := draw(language, d, seed)
					e, findings := try(t, a)
					covered.add(e)
					report(t, a, seed, findings, func(a application) []finding {
						_, findings := try(t, a)
						return findings
					})
				})
			}
		}
	}
}

// try plays and judges a round. It keeps the files if there are findings.
func try(t *testing.T, a application) (*evidence, []finding) {
	dir, err := os.MkdirTemp("", "random-app-"+a.language+"-"+a.disturbance.name+"-")
	if err != nil {
		t.Fatal(err)
	}
	if command := append(onVolume(dir), "true"); a.disturbance.layout == onSmallVolume && exec.Command(command[0], command[1:]...).Run() != nil {
		os.Remove(dir)
		t.Skip("this user may not mount a tmpfs in a namespace")
	}
	e := play(t, dir, a)
	findings := e.judge()
	if len(findings) == 0 && !*keep {
		os.RemoveAll(dir)
	} else {
		t.Logf("the diary, the jobs and the logs are in %s", dir)
	}
	return e, findings
}

// report shrinks one finding of each rule, in further rounds that it plays with
// playRound.
func report(t testing.TB, a application, seed uint64, findings []finding, playRound func(application) []finding) {
	// A doubtful finding must not stand in for a certain one of the same rule.
	var certain, others []finding
	for _, f := range findings {
		if f.failsAtOnce() {
			certain = append(certain, f)
		} else {
			others = append(others, f)
		}
	}
	findings = slices.Concat(certain, others)
	// A further round may be the first to lose a job.
	playAgain := func(a application) []finding {
		found := playRound(a)
		for _, f := range found {
			if f.failsAtOnce() && !slices.ContainsFunc(certain, func(known finding) bool { return known.rule == f.rule }) {
				certain = append(certain, f)
				t.Errorf("%s (%s), in a further round: %s", f.rule.name, f.rule.page, f.text)
			}
		}
		return found
	}
	var again []finding // of one second round, for all findings without a task
	isPlayedAgain := false
	for i, f := range findings {
		sameRule := func(other finding) bool { return other.rule == f.rule }
		if slices.ContainsFunc(findings[:i], sameRule) && !*noShrink {
			continue
		}
		var smallest row
		isRepeated := false
		if f.task != nil {
			smallest = f.task.features
		}
		switch {
		case *noShrink:
		case f.task != nil:
			smallest, isRepeated = shrink(a, f, playAgain)
		default:
			if !isPlayedAgain {
				again = playAgain(a)
				isPlayedAgain = true
			}
			isRepeated = slices.ContainsFunc(again, sameRule)
		}
		// A rare race must not stop a change that has nothing to do with it, so
		// only the whole test fails for a lesser finding that does not come
		// again.
		say := t.Errorf
		if !f.failsAtOnce() && !isRepeated && !*noShrink && (f.rule.dependsOnTime || !*whole) {
			say = t.Logf
		}
		text := f.text
		if f.task == nil && !*noShrink {
			text = textsOf(findings, f.rule)
		}
		say("%s (%s): %s\n\tfindings of this rule: %d. Seen again: %v\n\tapp: %v\n\ttask: %v\n\tSEED=%d ROUNDS=%s,%s bash .ci/clients random_apps",
			f.rule.name, f.rule.page, text, count(findings, sameRule), isRepeated, a.app, smallest, seed, a.language, a.disturbance.name)
	}
}

// textsOf lists the first findings of a rule. Those that are about no task
// cannot be shrunk, and may each have another cause.
func textsOf(findings []finding, r *rule) (texts string) {
	const listedMax = 8
	for _, f := range findings {
		if f.rule == r && strings.Count(texts, "\n") < listedMax {
			texts += "\n\t" + f.text
		}
	}
	return texts
}

// shrink needs at most two rounds. The first has the task as it is, without
// each of its features, and with each alone. The second has only the features
// whose absence has cured it.
func shrink(a application, f finding, playRound func(application) []finding) (smallest row, isRepeated bool) {
	broken := func(tasks []row) (rows []row) {
		a.tasks = tasks
		for _, other := range playRound(a) {
			if other.rule == f.rule && other.task != nil {
				rows = append(rows, other.task.features)
			}
		}
		return rows
	}
	features := f.task.features
	variants := []row{features}
	for i := range features {
		variants = append(variants, slices.Delete(slices.Clone(features), i, i+1))
	}
	for _, feature := range features {
		variants = append(variants, row{feature})
	}
	stillBroken := broken(variants)
	if len(stillBroken) == 0 {
		return features, false
	}
	var needed, spare row
	for i, feature := range features {
		if slices.ContainsFunc(stillBroken, func(r row) bool { return slices.Equal(r, variants[i+1]) }) {
			spare = append(spare, feature)
		} else {
			needed = append(needed, feature)
		}
	}
	// Two features may each be enough, so that neither seems needed.
	candidates := []row{needed}
	for _, feature := range spare {
		candidates = append(candidates, append(slices.Clone(needed), feature))
	}
	return slices.MinFunc(append(broken(candidates), stillBroken...), func(a, b row) int { return len(a) - len(b) }), true
}

// coverage counts pairs of features, each with a language and a disturbance.
type coverage struct {
	mu     sync.Mutex
	rounds int
	jobs   int
	// calls counts those of subscribers, and batches those with several events.
	calls, batches int
	// drawn has all pairs. A job of those in ran has started, and a job of
	// those in met was at work when the disturbance began, or started during
	// it.
	drawn, ran, met map[string]bool
}

func (c *coverage) add(e *evidence) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.drawn == nil {
		c.drawn, c.ran, c.met = map[string]bool{}, map[string]bool{}, map[string]bool{}
	}
	c.rounds, c.jobs = c.rounds+1, c.jobs+len(e.jobs)
	for _, events := range e.diary.calls() {
		c.calls++
		if len(events) > 1 {
			c.batches++
		}
	}
	disturbed, healed := e.diary.all("disturbed")[0].line, e.diary.all(gateHealed)[0].line
	for _, t := range e.plan.Tasks {
		events := e.diary.where(func(event event) bool { return event.Run != "" && strings.HasPrefix(event.Label, t.Name+"a") })
		hasRun := len(events) > 0
		hasMet := hasRun && events[0].line < healed && (events.last().line > disturbed || events.last().What != "return" && events.last().What != "raise")
		for pair := range slices.Concat(e.app[1:], t.features).pairs() {
			key := fmt.Sprint(e.language, e.disturbance.name, pair)
			c.drawn[key], c.ran[key], c.met[key] = true, c.ran[key] || hasRun, c.met[key] || hasMet
		}
	}
}

func (c *coverage) String() string {
	ran, met := 0, 0
	for key := range c.drawn {
		if c.ran[key] {
			ran++
		}
		if c.met[key] {
			met++
		}
	}
	return fmt.Sprintf("%d rounds, %d jobs, %d calls of subscribers, %d of them with several events. "+
		"Pairs of features by language and disturbance: %d drawn, %d in jobs that ran, %d in jobs that met the disturbance",
		c.rounds, c.jobs, c.calls, c.batches, len(c.drawn), ran, met)
}
