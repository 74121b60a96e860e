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
