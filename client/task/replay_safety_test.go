package task_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/client/task"
)

var hasOfferEnded atomic.Bool

type timedOffer struct{ Price int }

func (timedOffer) Validate() error {
	if hasOfferEnded.Load() {
		return errors.New("the offer has ended")
	}
	return nil
}

// Arguments that were accepted do not fail at a later wake.
func TestAcceptedArgumentsStayValid(t *testing.T) {
	hasOfferEnded.Store(false)
	app, offer := task.NewApp(nil, task.AppOptions{}), task.Define[timedOffer, int]("offer", task.Options{})
	offer.Handle(app, func(ctx context.Context, o timedOffer) (int, error) {
		hasOfferEnded.Store(true)
		return o.Price, task.Wait(ctx, "end", time.Hour)
	})
	if got, err := offer.Test(t.Context(), app, timedOffer{120}); got != 120 || err != nil {
		t.Errorf("got %d, %v", got, err)
	}
}

// The input of a function may vary between runs, unless a loop calls it.
func TestVaryingInputHoldsOnlyLoops(t *testing.T) {
	audit := func(context.Context) (int, error) { return 0, nil }
	for _, c := range []struct {
		looped []string
		last   string
		want   string
	}{{[]string{"paid"}, "packed", "<nil>"}, {[]string{"anna", "bob"}, "packed", "computed names"}, {[]string{"batch-0"}, "rest", "computed names"}} {
		app, order := task.NewApp(nil, task.AppOptions{}), task.Define[struct{}, int]("order", task.Options{})
		calls := 0
		varying := func() task.StepOptions { calls++; return task.StepOptions{Input: calls} }
		order.Handle(app, func(ctx context.Context, _ struct{}) (int, error) {
			for _, name := range c.looped {
				if _, err := task.StepWith(ctx, name, varying(), audit); err != nil {
					return 0, err
				}
			}
			return task.StepWith(ctx, c.last, varying(), audit)
		})
		_, err := order.Test(t.Context(), app, struct{}{})
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got %v, want %q in it", err, c.want)
		}
	}
}

// A job whose goroutine is cut off between two steps does not end as done.
func TestForgottenGoroutineFails(t *testing.T) {
	app, orders := task.NewApp(nil, task.AppOptions{}), task.Define[struct{}, int]("orders", task.Options{})
	orders.Handle(app, func(ctx context.Context, _ struct{}) (int, error) {
		begun := make(chan struct{})
		go func() {
			_, _ = task.Step(ctx, "charge", func(context.Context) (int, error) {
				close(begun)
				time.Sleep(time.Second)
				return 0, nil
			})
			_, _ = task.Step(ctx, "ship", func(context.Context) (int, error) { return 0, nil })
		}()
		<-begun
		return 0, nil
	})
	synctest.Test(t, func(t *testing.T) {
		if _, err := orders.Test(t.Context(), app, struct{}{}); err == nil || !strings.Contains(err.Error(), `called "ship"`) {
			t.Errorf("got %v", err)
		}
	})
}
