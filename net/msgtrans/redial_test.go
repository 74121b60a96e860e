package msgtrans

import (
	"context"
	"errors"
	stdnet "net"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// failing returns a connect function that fails n times with err and then
// connects.
func failing(set *settings, n int, err error) (connect func(context.Context) (link, Peer, error), dialed *int) {
	dialed = new(int)
	return func(context.Context) (link, Peer, error) {
		if *dialed++; *dialed <= n {
			return nil, Peer{}, err
		}
		left, right := stdnet.Pipe()
		go func() { _ = drainLink(pipeLink(right, set)) }()
		return pipeLink(left, set), Peer{Transport: TCP}, nil
	}, dialed
}

// Goal: with Reconnect.First, Dial makes as many attempts as it takes, with the
// same delays and bounds as later ones. Without it Dial makes one.
func TestFirstConnectionIsRetried(t *testing.T) {
	refused := &Error{Op: "dial", Kind: ErrUnreachable, Cause: errors.New("no listener yet")}
	for name, c := range map[string]struct {
		b           Backoff
		fails       int
		err         error
		testTimeout time.Duration // of the context
		dialed      int
		want        error // nil for success
	}{
		"not asked for":          {b: Backoff{}, fails: 1, err: refused, dialed: 1, want: ErrUnreachable},
		"until it succeeds":      {b: Backoff{First: time.Hour}, fails: 5, err: refused, dialed: 6},
		"at once":                {b: Backoff{First: time.Hour}, dialed: 1},
		"attempts used up":       {b: Backoff{First: time.Hour, Attempts: 3}, fails: 9, err: refused, dialed: 4, want: ErrUnreachable},
		"with the last attempt":  {b: Backoff{First: time.Hour, Attempts: 3}, fails: 3, err: refused, dialed: 4},
		"first alone":            {b: Backoff{First: time.Hour, Disabled: true}, fails: 2, err: refused, dialed: 3},
		"of no use, not trusted": {b: Backoff{First: time.Hour}, fails: 9, err: &Error{Op: "dial", Kind: ErrUntrusted}, dialed: 1, want: ErrUntrusted},
		"for so long": {
			b:     Backoff{First: 400 * time.Millisecond, Min: time.Second, Max: time.Second},
			fails: 99, err: refused, dialed: 1, want: ErrUnreachable,
		},
		"context ends, and why": {
			b:     Backoff{First: time.Hour, Min: time.Second, Max: time.Second},
			fails: 99, err: refused, testTimeout: 400 * time.Millisecond, dialed: 1, want: ErrTimeout,
		},
		"context ends, with cause": {
			b:     Backoff{First: time.Hour, Min: time.Second, Max: time.Second},
			fails: 99, err: refused, testTimeout: 400 * time.Millisecond, dialed: 1, want: ErrUnreachable,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var attempts []int
				o := Options{OnEvent: func(e Event) {
					if e.Kind == EventReconnecting {
						attempts = append(attempts, e.Attempt)
						if e.Conn != nil || e.Peer == nil || e.Peer.Transport != TCP || e.Err == nil || e.Delay <= 0 {
							t.Errorf("%+v", e)
						}
					}
				}}
				set := o.withDefaults().settingsFor(TCP)
				connect, dialed := failing(set, c.fails, c.err)
				ctx := t.Context()
				if c.testTimeout > 0 {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, c.testTimeout)
					defer cancel()
				}
				start := time.Now()
				client, err := newClient(ctx, set, c.b, connect)
				if !errors.Is(err, c.want) || *dialed != c.dialed {
					t.Fatalf("dialed %d times, %v", *dialed, err)
				}
				if c.testTimeout > 0 && time.Since(start) != c.testTimeout {
					t.Errorf("ended after %v", time.Since(start))
				}
				if want := []int{1, 2, 3, 4, 5, 6}[:len(attempts)]; !slices.Equal(attempts, want) {
					t.Errorf("attempts %v", attempts)
				}
				if client != nil {
					_ = client.Close()
				}
				synctest.Wait()
			})
		})
	}
}

// Goal: Reconnect.First does not shorten the first attempt. If the last attempt
// is cut off, Dial returns the error of the one before.
func TestFirstAttemptIsWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := Options{}
		dialed := 0
		_, err := newClient(t.Context(), o.withDefaults().settingsFor(TCP), Backoff{First: time.Second}, func(ctx context.Context) (link, Peer, error) {
			if dialed++; dialed == 1 {
				time.Sleep(2 * time.Second)
				return nil, Peer{}, &Error{Op: "dial", Kind: ErrUnreachable}
			}
			<-ctx.Done()
			return nil, Peer{}, dialError(ctx.Err())
		})
		if dialed != 2 || !errors.Is(err, ErrTimeout) || !errors.Is(err, ErrUnreachable) {
			t.Errorf("dialed %d times, %v", dialed, err)
		}
	})
}

// Goal: a client may start before its server.
func TestClientBeforeServer(t *testing.T) {
	for _, tr := range transports {
		t.Run(string(tr), func(t *testing.T) {
			noLeaks(t)
			s, addr := serve(t, tr, ServerOptions{})
			_ = s.Close() // its address is free for now
			tried := make(chan struct{}, 1000)
			made := make(chan *Client, 1)
			go func() {
				o := ClientOptions{Reconnect: Backoff{First: time.Hour, Min: time.Millisecond, Max: 10 * time.Millisecond}}
				_, o.TLS = certificates()
				o.HandshakeTimeout = time.Second
				o.OnEvent = func(e Event) { tried <- struct{}{} }
				c, err := Dial(t.Context(), addr, o)
				if err != nil {
					t.Error(err)
				}
				made <- c
			}()
			wait(t, tried, "a failed attempt")
			late := ServerOptions{Options: Options{OnRequest: echo}}
			late.TLS, _ = certificates()
			s, err := Listen(late, addr)
			if err != nil {
				t.Skip(err) // another program has the port now
			}
			t.Cleanup(func() { _ = s.Close() })
			c := wait(t, made, "the client")
			if _, err := c.Request(t.Context(), Message{}); err != nil {
				t.Error(err)
			}
			_ = c.Close()
		})
	}
}
