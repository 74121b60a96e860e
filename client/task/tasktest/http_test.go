//go:build linux || darwin

package tasktest

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client/task"
)

// RoundTrip is a bank that keeps the last payment.
func (s *shop) RoundTrip(req *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(req.Body)
	s.paid = []string{string(body)}
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, err
}

func postPayment(opt HTTPOptions, key func(context.Context) string, checksStatus bool) func(*shop) {
	return func(s *shop) {
		bank := http.Client{Transport: s.HTTP(s, opt)}
		pay := func(ctx context.Context) (none, error) {
			req, _ := http.NewRequestWithContext(ctx, http.MethodPost, "https://bank.invalid/pay", strings.NewReader("anna"))
			req.Header.Set("Idempotency-Key", key(ctx))
			resp, err := bank.Do(req)
			if err != nil {
				return none{}, err
			}
			defer resp.Body.Close()
			if checksStatus && resp.StatusCode != http.StatusOK {
				return none{}, errors.New(resp.Status)
			}
			return none{}, nil
		}
		s.run(func(ctx context.Context) error {
			_, err := task.Step(ctx, "pay", pay)
			return err
		})
		s.wantPaid("anna")
	}
}

// Goal: a repeated POST and an ignored status are found, and each has a switch.
func TestHTTP(t *testing.T) {
	noKey := func(context.Context) string { return "" }
	freshKey := func(context.Context) string { return rand.Text() }
	expect(t, Options{}, postPayment(HTTPOptions{}, task.StepKey, true), "ok: all")
	expect(t, Options{}, postPayment(HTTPOptions{}, noKey, true), "response lost at POST bank.invalid", "took effect twice")
	expect(t, only(crash), postPayment(HTTPOptions{}, freshKey, true), "crash after POST bank.invalid", "took effect twice")
	expect(t, Options{}, postPayment(HTTPOptions{}, task.StepKey, false), "fails with: server error at POST bank.invalid")
	lenient := HTTPOptions{SafeToRepeat: []string{"https://bank.invalid/*"}, NoServerErrors: true}
	expect(t, Options{}, postPayment(lenient, noKey, false), "ok: all")
}

// Goal: a transport that no job uses gets a warning. In TestHTTP none does.
func TestUnusedHTTP(t *testing.T) {
	expect(t, only(crash), func(s *shop) {
		s.HTTP(s, HTTPOptions{})
		s.run(func(context.Context) error { return nil })
	}, "has seen no request of a job")
}

// Goal: an event repeats only as a fault, and only after it has happened.
func TestMayRepeat(t *testing.T) {
	scenario := func(s *shop) {
		s.Maybe("webhook", func() error { return s.bank(s.t.ctx, "anna") })
		s.MayRepeat("webhook")
		s.run(func(context.Context) error { return nil })
		if s.Happened("webhook again") && !s.Happened("webhook") {
			s.t.Fail()
		}
		s.wantPaid("", "anna")
	}
	expect(t, Options{}, scenario, "ok: all")
	expect(t, Options{Faults: 2}, scenario, "; webhook again", "paid: [anna anna]")
}

func send(ctx context.Context, transport http.RoundTripper, method, key string) error {
	req, _ := http.NewRequestWithContext(ctx, method, "https://bank.invalid/pay", strings.NewReader("anna"))
	req.Header.Set("Idempotency-Key", key)
	_, err := transport.RoundTrip(req)
	return err
}

// Goal: the jobs of a repeated event need the same key, but other jobs do not.
func TestPostOfRepeatedEvent(t *testing.T) {
	scenario := func(key func(context.Context) string) func(*shop) {
		return func(s *shop) {
			bank := s.HTTP(s, HTTPOptions{NoServerErrors: true})
			flow := handle(s.app, "flow", task.Options{}, func(ctx context.Context) error {
				_, err := task.Step(ctx, "pay", func(ctx context.Context) (none, error) { return none{}, send(ctx, bank, http.MethodPost, key(ctx)) })
				return err
			})
			s.Work(s.app)
			publish := func() error {
				_, err := flow.Publish(s.t.ctx, s.app, none{}, task.PublishOptions{})
				return err
			}
			s.t.check(publish())
			s.Eventually("webhook", publish)
			s.MayRepeat("webhook")
			s.Run()
		}
	}
	expect(t, only(), scenario(task.StepKey), "fails with: webhook again", "took effect twice")
	expect(t, only(), scenario(func(context.Context) string { return "order-17" }), "ok: all")
}

// Goal: a deferred call at a wait is found, unless it only reads or is allowed.
func TestCallWhileWaiting(t *testing.T) {
	start := func(s *shop, release func(context.Context) error) {
		s.start(task.Options{}, func(ctx context.Context) error {
			defer release(context.WithoutCancel(ctx))
			return task.Wait(ctx, "pause", time.Hour)
		})
	}
	request := func(method string, opt HTTPOptions) func(*shop) {
		return func(s *shop) {
			bank := s.HTTP(s, opt)
			start(s, func(ctx context.Context) error { return send(ctx, bank, method, "") })
			s.Run()
		}
	}
	call := func(opt RunOptions) func(*shop) {
		return func(s *shop) {
			start(s, func(ctx context.Context) error { return s.bank(ctx, "anna") })
			s.RunWith(opt)
		}
	}
	expect(t, only(), request(http.MethodDelete, HTTPOptions{}), "calls DELETE bank.invalid while it only waits")
	expect(t, only(), request(http.MethodGet, HTTPOptions{}), "ok: ")
	expect(t, only(), request(http.MethodDelete, HTTPOptions{NoWaitCheck: true}), "ok: ")
	expect(t, only(), call(RunOptions{CheckWaits: true}), "calls bank.pay while it only waits")
	expect(t, only(), call(RunOptions{}), "ok: ")
	expect(t, Options{}, func(s *shop) {
		s.start(task.Options{}, func(ctx context.Context) error {
			if err := task.Wait(ctx, "pause", time.Hour); err != nil {
				return err
			}
			defer s.bank(ctx, "anna")
			return s.payAnna(ctx)
		})
		s.RunWith(RunOptions{CheckWaits: true})
	}, "ok: all")
}
