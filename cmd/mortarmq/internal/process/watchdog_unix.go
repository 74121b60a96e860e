//go:build unix

package process

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
)

// A program cannot clean up after SIGKILL. So it starts itself a second time,
// as a watchdog, and writes the ids of its commands' groups into a pipe: a line
// with ID when one begins, and with -ID when it is over. The pipe ends when the
// program does. The watchdog then kills the groups that are left.

// watchdogName is the first argument of a watchdog, and what ps shows.
const watchdogName = "mortarmq-watchdog"

// This is not left to main, so that any program that runs commands can be its
// own watchdog, a test too.
func init() {
	if len(os.Args) == 1 && os.Args[0] == watchdogName {
		// A service manager sends these to all processes of the service.
		signal.Ignore(syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
		for g := range groupsLeft(os.Stdin) {
			_ = g.signal(syscall.SIGKILL) // it may have ended
		}
		os.Exit(0)
	}
}

// groupsLeft reads the pipe to its end, and returns the groups that still run.
func groupsLeft(pipe io.Reader) map[group]bool {
	groups := map[group]bool{}
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		// A signal to group 1 would go to all processes.
		if id, _ := strconv.Atoi(lines.Text()); id > 1 {
			groups[group(id)] = true
		} else {
			delete(groups, group(-id))
		}
	}
	return groups
}

var watchdog = watchdogLink{groups: map[group]bool{}}

// watchdogLink is this program's side of the pipe.
type watchdogLink struct {
	mu     sync.Mutex
	pipe   io.Writer // nil while no watchdog runs
	groups map[group]bool
}

// start starts a watchdog unless one runs, or the kernel does its work. So one
// that was killed is replaced with the next command.
func (w *watchdogLink) start() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pipe != nil || isInit {
		return nil
	}
	path, err := ownExecutable()
	if err != nil {
		return nil // Linux without /proc: commands still run, with killWithParent alone
	}
	// In a session of its own, no signal of the terminal reaches it.
	cmd := &exec.Cmd{Path: path, Args: []string{watchdogName}, Dir: "/", SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	pipe, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return fmt.Errorf("starting the process that ends commands if this one dies: %w", err)
	}
	w.pipe = pipe
	for g := range w.groups {
		w.send(g)
	}
	go func() {
		_ = cmd.Wait() // it ends before this program only if it is killed
		w.mu.Lock()
		defer w.mu.Unlock()
		w.pipe = nil
	}()
	return nil
}

func (w *watchdogLink) add(g group) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.groups[g] = true
	w.send(g)
}

func (w *watchdogLink) remove(g group) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.groups, g)
	w.send(-g)
}

func (w *watchdogLink) send(id group) {
	if w.pipe != nil {
		fmt.Fprintln(w.pipe, int(id)) // after an error, the next watchdog gets all groups
	}
}
