package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

const restateServer = "node/node_modules/@restatedev/restate-server-linux-*/bin/restate-server"

// onRestate runs Restate and its driver in a network namespace of their own,
// because Restate calls out at its start, even with telemetry off. Where the
// system allows no namespace, Restate is left out.
func onRestate(_ context.Context, _ *processes, driver *exec.Cmd) (func(), error) {
	driver.Path = "/proc/self/exe"
	driver.Args = append([]string{driver.Path, "serve-restate"}, driver.Args...)
	attributes := driver.SysProcAttr
	attributes.Cloneflags = syscall.CLONE_NEWNET
	if os.Getuid() != 0 {
		attributes.Cloneflags |= syscall.CLONE_NEWUSER
		attributes.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
		attributes.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
	}
	return nil, nil
}

// serveRestate runs Restate and its driver inside the namespace.
func serveRestate(driver []string) error {
	if err := raiseLoopback(); err != nil {
		return err
	}
	programs, _ := filepath.Glob(filepath.Join(os.Getenv("BENCH_PEERS"), restateServer))
	if programs == nil {
		return errors.New("restate-server is not installed")
	}
	ctx, p, addrs := context.Background(), &processes{dir: "."}, freeAddrs(3)
	defer p.kill()
	// Its log syncs by default. Its default of 24 partitions would slow it down
	// on few cores.
	err := p.start([]string{
		"RESTATE_INGRESS__BIND_ADDRESS=" + addrs[0], "RESTATE_ADMIN__BIND_ADDRESS=" + addrs[1],
		"RESTATE_BIND_ADDRESS=" + addrs[2], "RESTATE_ADVERTISED_ADDRESS=http://" + addrs[2],
		"RESTATE_LISTEN_MODE=tcp", "RESTATE_DISABLE_TELEMETRY=true", "RESTATE_LOG_FILTER=warn",
		"RESTATE_DEFAULT_NUM_PARTITIONS=" + strconv.Itoa(runtime.NumCPU()),
	}, programs[0])
	if err != nil {
		return err
	}
	for _, addr := range addrs {
		if err := p.awaitPort(ctx, addr); err != nil {
			return err
		}
	}
	cmd := p.command([]string{"BENCH_ADDR=" + addrs[0], "BENCH_ADMIN=" + addrs[1], "RESTATE_LOGGING=ERROR"}, driver[0], driver[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	return cmd.Run()
}

// raiseLoopback brings loopback up. It fails unless the namespace is new, in
// which case no interface is up yet.
func raiseLoopback() error {
	interfaces, err := net.Interfaces()
	if err != nil {
		return err
	}
	for _, each := range interfaces {
		if each.Flags&net.FlagUp != 0 {
			return fmt.Errorf("restate-server needs a new network namespace, but %s is up", each.Name)
		}
	}
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	request, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, request)
}
