package deploy

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
)

var (
	dist   = flag.String("dist", "", "run the packages in this directory, an absolute path")
	debian = flag.String("debian", "", "a tar file of Debian with apt, systemd, rpm and man")
)

// isolated is set in the process that has namespaces of its own.
const isolated = "MORTARMQ_TEST_ISOLATED"

// TestMain moves the tests into new namespaces. There they can use the ports of
// the manual and reach no other machine. Their containers, mounts and processes
// end with them.
func TestMain(m *testing.M) {
	flag.Parse()
	if *dist == "" || os.Getenv(isolated) != "" {
		os.Exit(m.Run())
	}
	const setUp = `ip link set lo up && mount -t tmpfs tmpfs /run && exec catatonit -- "$@"`
	args := append([]string{"unshare", "--net", "--pid", "--mount-proc", "--kill-child", "sh", "-c", setUp, "sh"}, os.Args...)
	unshare, err := exec.LookPath("unshare")
	if err == nil {
		err = syscall.Exec(unshare, args, append(os.Environ(), isolated+"=1"))
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}
