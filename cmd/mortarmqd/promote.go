//go:build linux || darwin || windows

package main

import (
	"bufio"
	"context"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/cmd/internal/terminal"
	"github.com/mortarmq/mortarmq/node/config"
	"github.com/mortarmq/mortarmq/server"
)

// promote implements mortarmqd promote, which promotes a standby node. On a
// terminal it asks for confirmation.
func (m Main) promote(c *config.Config) error {
	tuneRuntime()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		select {
		case <-m.Signals:
			cancel()
		case <-ctx.Done():
		}
	}()

	p := server.NewPromotion(c, server.Limits{MemoryBytes: memoryLimit()})
	p.Out = m.Stdout
	if terminal.Is(m.Stdin) && terminal.Is(m.Stderr) {
		p.Confirm = func(question string) bool { return m.confirm(ctx, question) }
	}
	return p.Run(ctx)
}

// confirm asks a question at the terminal. An interruption means no.
func (m Main) confirm(ctx context.Context, question string) bool {
	fmt.Fprint(m.Stderr, question, " [y/N] ")
	answers := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(m.Stdin).ReadString('\n')
		answers <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case answer := <-answers:
		return answer == "y" || answer == "yes"
	case <-ctx.Done():
		fmt.Fprintln(m.Stderr)
		return false
	}
}
