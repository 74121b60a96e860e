package admin

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/mortarmq/mortarmq/internal/calendar"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/internal/units"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// readSchedule checks the name in the path, and reads the schedule in the body.
func readSchedule(w http.ResponseWriter, r *http.Request) (spec op.ScheduleSpec, f *failure) {
	var body api.ScheduleSpec
	if f := readBody(w, r, &body, `{"cron": "0 2 * * *", "tz": "Europe/Berlin", "value": "sales"}`); f != nil {
		return spec, f
	}
	name := pathSegment(r, "schedule")
	if len(name) > wire.MaxScheduleNameLen || wire.CheckGroupName([]byte(name)) != nil {
		return spec, badRequest("the name of a schedule has 1 to %d bytes of UTF-8, and no control character", wire.MaxScheduleNameLen)
	}
	if err := cmp.Or(parseTimes(&body, &spec), parseRules(&body, &spec), parseJob(&body.Content, name, &spec)); err != nil {
		return spec, badRequest("%.1500v", err)
	}
	auditBody(w, fmt.Sprintf(" cron=%q tz=%q every_ms=%d", spec.Cron, spec.Zone, spec.EveryMillis))
	return spec, nil
}

// parseTimes gives equal rules one spelling where that is easy, so that a set
// sees that they are unchanged.
func parseTimes(body *api.ScheduleSpec, spec *op.ScheduleSpec) (err error) {
	switch {
	case (body.Cron == "") == (body.Every == ""):
		return errors.New(`a schedule has either cron, such as "0 2 * * *", or every, such as "90s"`)
	case len(body.Cron) > wire.MaxCronLen:
		return fmt.Errorf("cron may have %d bytes", wire.MaxCronLen)
	case body.Cron != "":
		spec.Cron, spec.Zone, err = calendar.Normalize(body.Cron, body.TZ)
		return err
	case body.TZ != "":
		return errors.New("every is an interval, and has no tz: use cron for a time of the day")
	}
	millis, err := units.Millis(body.Every)
	if err != nil {
		return fmt.Errorf("every: %w", err)
	}
	if millis < wire.MinEveryMillis || uint64(millis) > wire.MaxLongDelayMillis {
		return fmt.Errorf("every must be a time from 1s to 400d, such as 90s or 6h, not %q", body.Every)
	}
	spec.EveryMillis = uint64(millis)
	return nil
}

func parseRules(body *api.ScheduleSpec, spec *op.ScheduleSpec) (err error) {
	spec.SkipMissed, spec.AllowOverlap = body.Missed == api.MissedSkip, body.Overlap == api.OverlapAllow
	if !spec.SkipMissed && body.Missed != "" && body.Missed != api.MissedOnce {
		return fmt.Errorf("missed is once or skip, not %q", body.Missed)
	}
	if !spec.AllowOverlap && body.Overlap != "" && body.Overlap != api.OverlapSkip {
		return fmt.Errorf("overlap is skip or allow, not %q", body.Overlap)
	}
	if body.Priority != "" {
		spec.Priority, err = wire.ParsePriority(body.Priority)
	}
	return err
}

func parseJob(c *api.Content, name string, spec *op.ScheduleSpec) error {
	m, f := messageOf(c)
	if f != nil {
		return errors.New(f.Message)
	}
	spec.Key, spec.Headers, spec.Value = string(m.Key), string(m.Headers), string(m.Value)
	if len(spec.Key)+len(spec.Headers)+len(spec.Value) > wire.MaxScheduleJobBytes {
		return fmt.Errorf("key, headers and value of a schedule may have %d bytes together", wire.MaxScheduleJobBytes)
	}
	for _, h := range c.Headers {
		if h.Name == wire.HeaderScheduleName || h.Name == wire.HeaderScheduleTime {
			return fmt.Errorf("the broker sets the header %s: leave it out", h.Name)
		}
	}
	all := wire.AppendHeader(wire.AppendHeader(m.Headers, wire.HeaderScheduleName, name), wire.HeaderScheduleTime, timeOf(0))
	if err := wire.Headers(all).Check(len(m.Value)); err != nil {
		return fmt.Errorf("with the two headers that the broker adds: %w", err)
	}
	return nil
}

// specBody returns what readSchedule reads as spec.
func specBody(spec *op.ScheduleSpec) api.ScheduleSpec {
	body := api.ScheduleSpec{Cron: spec.Cron, TZ: spec.Zone, Missed: api.MissedOnce, Overlap: api.OverlapSkip, Priority: spec.Priority.String()}
	if spec.EveryMillis != 0 {
		body.Every = (time.Duration(spec.EveryMillis) * time.Millisecond).String()
	}
	if spec.SkipMissed {
		body.Missed = api.MissedSkip
	}
	if spec.AllowOverlap {
		body.Overlap = api.OverlapAllow
	}
	body.Content = api.MakeContent([]byte(spec.Key), []byte(spec.Value))
	body.Options = joboption.Decode(wire.Headers(spec.Headers))
	for name, value := range wire.Headers(spec.Headers).All {
		body.Headers = append(body.Headers, api.MakeHeader(string(name), value))
	}
	return body
}
