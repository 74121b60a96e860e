package outbox

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/batchitem"
	"github.com/mortarmq/mortarmq/internal/boundedjson"
	"github.com/mortarmq/mortarmq/internal/reason"
	"github.com/mortarmq/mortarmq/wire"
)

// row is a waiting row. Its exported fields are the columns of Table.batch.
type row struct {
	ID            int64
	MessageID     string
	Key, Value    string
	Options       []byte
	NewQueue      string
	CreatedMillis int64 // since 1970, by the database's clock
	BehindParked  bool  // an earlier row of its key is parked

	err error // the outcome of its publish
}

// badRowError is a reason to park a row that the relay has found by itself.
type badRowError struct{ error }

var errBehindParked = badRowError{errors.New("an earlier row of its key was parked: mend or delete that one, then run mortarmq outbox retry")}

// message returns what to publish for the row.
func (r *row) message(now time.Time) (m client.Message, err error) {
	var item batchitem.Item
	if err := boundedjson.Decode(r.Options, &item); err != nil {
		return m, fmt.Errorf("options: %w", err)
	}
	if item.Key.Given || item.Value.Given {
		return m, errors.New("options: key and value have columns of their own")
	}
	item.Delay.Content = roundUp(item.Delay.Content)
	item.Key.Content = r.Key
	item.Value = batchitem.Text{Content: r.Value, Given: true}
	if m, err = item.Message(); err != nil {
		return m, err
	}
	// The broker may forget a retry id at any time.
	if m.ID == "" || m.RetryID {
		m.ID, m.RetryID = r.MessageID, false
	}

	// Times count from the insert, however long the row has waited.
	created := time.UnixMilli(r.CreatedMillis)
	if m.Delay > 0 {
		m.At, m.Delay = created.Add(m.Delay), 0
	} else if strings.HasPrefix(item.At.Content, "+") {
		m.At = m.At.Add(created.Sub(now))
	}
	if m.Expires > 0 {
		// Whole seconds leave the option as written, unless rows pile up.
		overdue := min(now.Sub(created), now.Sub(m.At)).Truncate(time.Second)
		m.Expires = max(m.Expires-max(overdue, 0), time.Millisecond)
	}
	// The client would refuse this without stopping the rows behind it.
	if m.At.Sub(now) > client.MaxDelay {
		return m, errors.New("it is due in more than 400 days")
	}
	return m, nil
}

// Arithmetic in SQL gives numbers such as 3600000.000000, and jsonb keeps their
// digits.
var decimal = regexp.MustCompile(`^\d+\.\d+$`)

// roundUp makes a decimal number whole, and leaves any other text as it is.
func roundUp(text string) string {
	if !decimal.MatchString(text) {
		return text
	}
	n, _ := strconv.ParseFloat(text, 64) // infinity is refused later, as out of range
	return strconv.FormatFloat(math.Ceil(n), 'f', 0, 64)
}

// errorText returns the row's error in a form that a column of text takes,
// whatever the database's encoding.
func (r *row) errorText() string {
	return strings.Map(func(c rune) rune {
		if c < ' ' || c > '~' {
			return '?'
		}
		return c
	}, fmt.Sprintf("%.1000s", strings.TrimPrefix(r.err.Error(), "mortarmq: ")))
}

// isFinal reports whether a row will get the same error until a person acts.
func isFinal(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	if !ok { // a badRowError hides what it holds
		return errors.As(err, new(badRowError))
	}
	switch e.Code {
	case wire.CodeMalformedPayload, wire.CodeMutationNotPackable, wire.CodeInvalidTopic, wire.CodeNotPermitted,
		wire.CodeUnsupportedVersion, wire.CodeUnknownGroup, wire.CodeTopicExistsMismatch, wire.CodeGroupExistsMismatch:
		// The broker may find room later. But one workflow that takes no
		// signals must not hold up all rows of its queue.
		return e.Reason != reason.WorkflowRoom
	default:
		return e.Reason == reason.FormatVersion
	}
}
