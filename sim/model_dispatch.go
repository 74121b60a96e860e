package sim

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// This file is a naive model of the dispatcher. It says which jobs of a shared
// group may start, by walking all of them. Keys and priorities are those that
// the producers gave, and settings those of the ops that operators asked for.

// jobStart is a job that may start, or has just started.
type jobStart struct {
	model *jobModel
	i     int
	kind  jobKind
}

// jobKind tells apart the jobs that take turns.
type jobKind uint8

const (
	kindEither jobKind = iota // its delay may have been over when the group came to it
	kindNew
	kindDue
)

func (k jobKind) String() string { return [...]string{"new or due", "new", "due"}[k] }

func (m *jobModel) start(i int) jobStart {
	switch j := &m.jobs[i]; {
	case j.state == jobFresh && j.followed: // it may have been set aside
	case j.state != jobFresh || j.deferred:
		return jobStart{m, i, kindDue}
	case m.message(i).due == 0:
		return jobStart{m, i, kindNew}
	}
	return jobStart{m, i, kindEither}
}

func (s jobStart) key() string             { return s.model.message(s.i).key }
func (s jobStart) priority() wire.Priority { return s.model.message(s.i).priority }
func (s jobStart) String() string {
	return s.model.group.job(s.model.partition, op.Sequence(s.i+1)).String()
}

// setting returns the group's value, or else its topic's, or else the default.
func (g *queueGroup) setting(s op.Setting) int64 {
	return int64(g.own.Get(s, g.topic.own.Get(s, s.Info().Default)))
}

func (g *queueGroup) isPaused() bool {
	return g.own.Get(op.SettingPaused, 0)+g.topic.own.Get(op.SettingPaused, 0) > 0
}

func (g *queueGroup) rateOf(s op.Setting) rate {
	return rate{op.RateOf(uint64(g.setting(s))), g.setting(op.SettingMaxBurst)}
}

// needsKeys reports whether the dispatcher must know the key of each job.
func (g *queueGroup) needsKeys() bool {
	return g.topic.ByKey || g.setting(op.SettingFair)+g.setting(op.SettingMaxRunningPerKey)+g.setting(op.SettingMaxRatePerKey) > 0
}

// runningJobs counts the jobs of a group that are in flight.
type runningJobs struct {
	all   int64
	byKey map[string]int64 // jobs without a key count as one key
}

func (g *queueGroup) running() runningJobs {
	r := runningJobs{byKey: map[string]int64{}}
	for _, m := range g.models {
		for i := range m.jobs {
			if m.jobs[i].state == jobInFlight {
				r.all++
				r.byKey[m.message(i).key]++
			}
		}
	}
	return r
}

// runningLimit returns the setting that forbids one more job of a key to be in
// flight, or 0.
func (g *queueGroup) runningLimit(r runningJobs, key string) op.Setting {
	if most := g.setting(op.SettingMaxRunning); most > 0 && r.all >= most {
		return op.SettingMaxRunning
	}
	if most := g.setting(op.SettingMaxRunningPerKey); most > 0 && r.byKey[key] >= most {
		return op.SettingMaxRunningPerKey
	}
	return 0
}

// rateLimit returns the setting that forbids a start of a key at a log time, or
// 0. allows is mayAllow or mustAllow.
func (g *queueGroup) rateLimit(key string, at op.LogMillis, allows func(*rateModel, rate, string, op.LogMillis) bool) op.Setting {
	switch {
	case !allows(&g.starts, g.rateOf(op.SettingMaxRate), "", at):
		return op.SettingMaxRate
	case !allows(&g.keyStarts, g.rateOf(op.SettingMaxRatePerKey), key, at):
		return op.SettingMaxRatePerKey
	}
	return 0
}

// rateRounding is by how much the broker may round the time of a start up.
const rateRounding op.LogMillis = 1

// startable returns the jobs of a partition that may certainly start at a log
// time, if a receive waits.
func (m *jobModel) startable(now, downtime op.LogMillis) []jobStart {
	g := m.group
	if g.isPaused() {
		return nil
	}
	running, limited := g.running(), map[string]bool{}
	return slices.DeleteFunc(m.available(now, downtime), func(s jobStart) bool {
		if _, known := limited[s.key()]; !known {
			limited[s.key()] = g.runningLimit(running, s.key()) != 0 || g.rateLimit(s.key(), now-min(now, rateRounding), (*rateModel).mustAllow) != 0
		}
		return limited[s.key()]
	})
}

// available returns the jobs that only a pause or a limit can hold back: they
// are due, and order=key, their names and max_unsettled let them start.
func (m *jobModel) available(now, downtime op.LogMillis) (jobs []jobStart) {
	var keys []string
	ofKey := map[string][]int{}
	for i := range m.jobs {
		switch key, state := m.key(i), m.jobs[i].state; {
		case state == jobSettled || m.jobs[i].acked:
		case key != "":
			if ofKey[key] == nil {
				keys = append(keys, key)
			}
			ofKey[key] = append(ofKey[key], i)
		case (state == jobFresh || state == jobWaiting) && m.isDue(i, now, downtime):
			jobs = append(jobs, m.start(i))
		}
	}
	for _, key := range keys {
		if s, ok := m.firstOfKey(ofKey[key], now, downtime); ok {
			jobs = append(jobs, s)
		}
	}
	takesNew := m.takesNew()
	return slices.DeleteFunc(jobs, func(s jobStart) bool { return m.jobs[s.i].state == jobFresh && !takesNew || m.awaitsName(s.i) })
}

// firstOfKey returns which of the unsettled jobs of a key may start. If that is
// one of several whose delays are over, it returns the least urgent of them.
func (m *jobModel) firstOfKey(jobs []int, now, downtime op.LogMillis) (first jobStart, ok bool) {
	if k := slices.IndexFunc(jobs, func(i int) bool { return m.jobs[i].state != jobFresh }); k >= 0 {
		return m.start(jobs[k]), m.jobs[jobs[k]].state == jobWaiting && m.isDue(jobs[k], now, downtime)
	}
	if m.group.setting(op.SettingDelayHoldsKey) != 0 {
		return m.start(jobs[0]), m.isDue(jobs[0], now, downtime)
	}
	for _, i := range jobs {
		if !m.isDue(i, now, downtime) {
			continue
		}
		if m.awaitsName(i) { // it may hold up the key
			return first, false
		}
		if s := m.start(i); !ok {
			first, ok = s, true
		} else {
			if s.priority() < first.priority() {
				first = s
			}
			first.kind = kindEither
		}
		if m.start(i).kind == kindNew {
			break
		}
	}
	return first, ok
}

// checkLimits checks a job that is about to start against pause and limits.
func (g *queueGroup) checkLimits(s jobStart, now op.LogMillis) {
	if g.isPaused() {
		s.model.fail(PropertyPaused, s.i, "it starts while its group is paused")
	}
	if limit := cmp.Or(g.runningLimit(g.running(), s.key()), g.rateLimit(s.key(), now, (*rateModel).mayAllow)); limit != 0 {
		s.model.fail(PropertyLimits, s.i, "it starts at %d with the key %q, beyond %v=%s", now, s.key(), limit, limit.Format(uint64(g.setting(limit))))
	}
}

func (g *queueGroup) beginDeal(o *op.Op) {
	if g.topic.Version >= feature.KeyRunsFailAlone {
		g.deal = o.Delivery
	}
}

// noteStart counts a start against the rates.
func (g *queueGroup) noteStart(key string, now op.LogMillis) {
	g.starts.add(g.rateOf(op.SettingMaxRate), "", now, g.deal)
	g.keyStarts.add(g.rateOf(op.SettingMaxRatePerKey), key, now, g.deal)
}

// refundStart follows a job that has come back unseen.
func (m *jobModel) refundStart(i int) {
	ofGroup := m.group.starts.refund("", m.jobs[i].delivery)
	if ofKey := m.group.keyStarts.refund(m.message(i).key, m.jobs[i].delivery); ofKey || ofGroup {
		m.w.Coverage.Reach("sim.start_refunded")
	}
}

// clone returns a copy of a group on which starts can be tried out.
func (g *queueGroup) clone() *queueGroup {
	c := *g
	c.starts, c.keyStarts, c.models = g.starts.clone(), g.keyStarts.clone(), nil
	for _, m := range g.models {
		copied := *m
		copied.group, copied.jobs = &c, slices.Clone(m.jobs)
		c.models = append(c.models, &copied)
	}
	return &c
}

// rate is a setting of max_rate or max_rate_per_key, with max_burst.
type rate struct {
	op.Rate
	burst int64
}

// A bucket counts in billionths of a start. bucketRounding is far above what
// the model and the broker lose by rounding.
const (
	wholeStart     = 1_000_000_000
	bucketRounding = wholeStart / 100_000
)

// usedAfter returns how much of the burst is still used some ms later.
func (r rate) usedAfter(used, millis int64) int64 {
	regained := min(millis*int64(r.Starts), r.burst*int64(r.PeriodMillis))
	return min(used, r.burst*wholeStart) - regained*wholeStart/int64(r.PeriodMillis)
}

// rateModel has the starts under one of a group's rates.
type rateModel struct {
	rate rate                 // of the last start
	keys map[string]keyStarts // those of max_rate are under ""

	downtime op.LogMillis // by which the times of starts are ahead of log time
}

// keyStarts is the starts of one key. They are checked by windows while the
// rate stays, and by a token bucket over its changes.
type keyStarts struct {
	times []int64 // since the rate has changed
	last  int64
	deal  op.DeliveryID // the first id of the last one's batch; 0 in format 5
	// least and most bound the burst that was used after the last one. They
	// differ because any start may let the broker forget an idle key, which a
	// lower rate would have held back.
	least, most int64
}

// mayAllow reports whether one more start at a log time keeps the rate.
func (m *rateModel) mayAllow(r rate, key string, at op.LogMillis) bool {
	k, now := m.keys[key], int64(at+m.downtime)
	if r.Starts == 0 || r != m.rate && k.deal == 0 {
		return true
	}
	for i, from := range k.times {
		// No window has more than rate × window + burst starts.
		excess := int64(len(k.times)-i+1) - r.burst
		if r == m.rate && excess*int64(r.PeriodMillis) > max(now-from, 0)*int64(r.Starts) {
			return false
		}
	}
	return r.usedAfter(k.least, now-k.last) <= (r.burst-1)*wholeStart+bucketRounding
}

// mustAllow reports whether the rate is no reason to hold a start back.
func (m *rateModel) mustAllow(r rate, key string, at op.LogMillis) bool {
	k := m.keys[key]
	return r.Starts == 0 || k.most == 0 || r.usedAfter(k.most, int64(at+m.downtime)-k.last) <= (r.burst-1)*wholeStart
}

// add counts a start. In format 5, one under another rate begins anew.
func (m *rateModel) add(r rate, key string, at op.LogMillis, deal op.DeliveryID) {
	changed, now := r != m.rate, int64(at+m.downtime)
	m.rate = r
	if r.Starts == 0 {
		m.keys = nil
		return
	}
	if m.keys == nil || changed && deal == 0 {
		m.keys = map[string]keyStarts{}
	}
	for name, k := range m.keys { // order-free: each on its own
		if changed {
			k.times = nil
		}
		k.least = min(k.least, r.burst*wholeStart)
		if changed && k.deal == 0 || r.usedAfter(k.least, now-k.last) <= bucketRounding {
			k.least = 0
		}
		m.keys[name] = k
	}
	k := m.keys[key]
	m.keys[key] = keyStarts{
		times: append(slices.Clip(k.times), now), // a clone has the same array
		last:  now, deal: deal,
		least: max(r.usedAfter(k.least, now-k.last), 0) + wholeStart,
		most:  max(r.usedAfter(k.most, now-k.last), 0) + wholeStart,
	}
}

// refund takes back a start of a key's last batch, and reports whether the
// delivery is such a one.
func (m *rateModel) refund(key string, id op.DeliveryID) bool {
	k := m.keys[key]
	if k.deal == 0 || id < k.deal {
		return false
	}
	k.times = k.times[:max(len(k.times)-1, 0)]
	k.least, k.most = max(k.least-wholeStart, 0), max(k.most-wholeStart, 0)
	m.keys[key] = k
	return true
}

func (m *rateModel) clone() rateModel {
	c := rateModel{m.rate, map[string]keyStarts{}, m.downtime}
	for key, k := range m.keys { // order-free: a copy
		c.keys[key] = k
	}
	return c
}
