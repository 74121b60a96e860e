package deploy

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
)

// patience is how long a command or a condition may take on a busy machine.
const patience = 10 * time.Minute

// machine is a user's machine: an empty directory outside the checkout, and a
// shell in it.
type machine struct {
	*testing.T
	dir string
	env []string
}

func newMachine(t *testing.T) *machine {
	if *dist == "" {
		t.Skip("it needs -dist: see .ci/deploy")
	}
	dir := t.TempDir()
	return &machine{T: t, dir: dir, env: append(os.Environ(), "HOME="+dir, "DIST="+*dist)}
}

// unpack installs the archive as the manual says, and goes into its directory.
func (m *machine) unpack() {
	path := m.run("cp $DIST/*_linux_amd64.tar.gz .\n" + m.manual("deploy.md", "Archives", 1) + "echo $PATH")
	m.env = append(m.env, "PATH="+path)
	m.dir = filepath.Join(m.dir, "mortarmq")
}

// manual returns the nth block of commands under a heading of a page.
func (m *machine) manual(page, heading string, n int) string {
	m.Helper()
	_, section, _ := strings.Cut(read(m.T, "../docs/operate/"+page), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	blocks := regexp.MustCompile(`(?m)(^    .*\n)+`).FindAllString(section, -1)
	if len(blocks) < n {
		m.Fatalf("%s has no block %d under %q", page, n, heading)
	}
	return regexp.MustCompile(`(?m)^    `).ReplaceAllString(blocks[n-1], "")
}

func (m *machine) command(ctx context.Context, args ...string) *exec.Cmd {
	// env looks the program up in the machine's PATH.
	cmd := exec.CommandContext(ctx, "env", args...)
	cmd.Dir = m.dir
	cmd.Env = m.env
	cmd.WaitDelay = time.Second
	return cmd
}

// call runs a program, and returns its standard output.
func (m *machine) call(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := m.command(ctx, args...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%w\n%s%s", err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func (m *machine) try(script string) (string, error) {
	return m.call("bash", "-eu", "-o", "pipefail", "-c", script)
}

// run runs a script that must succeed, and returns its standard output.
func (m *machine) run(script string) string {
	m.Helper()
	out, err := m.try(script)
	if err != nil {
		m.Fatalf("%s\n%v", script, err)
	}
	return out
}

// prints runs a script that must succeed, and print text.
func (m *machine) prints(script, text string) {
	m.Helper()
	if out := m.run(script); !strings.Contains(out, text) {
		m.Fatalf("%s\nprints\n%s\nwithout %q", script, out, text)
	}
}

// refuses runs a script that must fail, and say why.
func (m *machine) refuses(script, why string) {
	m.Helper()
	if _, err := m.try(script); err == nil || !strings.Contains(err.Error(), why) {
		m.Fatalf("%s\nends with %v\nwithout %q", script, err, why)
	}
}

// await repeats a script until it succeeds.
func (m *machine) await(script string) {
	m.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(time.Second) {
		if _, err := m.try(script); err == nil {
			return
		} else if time.Now().After(end) {
			m.Fatalf("%s\n%v", script, err)
		}
	}
}

// start runs a script in the background, until kill is called or the test ends.
// If the test fails, it shows the end of the output.
func (m *machine) start(script string) (kill func()) {
	log, err := os.CreateTemp(m.dir, "*.log")
	if err != nil {
		m.Fatal(err)
	}
	defer log.Close()
	ctx, cancel := context.WithCancel(context.Background())
	cmd := m.command(ctx, "bash", "-c", script)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if err := cmd.Start(); err != nil {
		m.Fatal(err)
	}
	kill = func() {
		cancel()
		_ = cmd.Wait() // it was killed
	}
	m.Cleanup(func() {
		kill()
		if m.Failed() {
			tail, _ := m.call("tail", "-n", "6", log.Name())
			m.Logf("%.40s: %s", script, tail)
		}
	})
	return kill
}

func (m *machine) write(name, text string, mode os.FileMode) {
	m.Helper()
	if err := os.WriteFile(filepath.Join(m.dir, name), []byte(text), mode); err != nil {
		m.Fatal(err)
	}
}

// The main job has two halves, with a restart of the broker between them. What
// was published is then delivered, each message once.
const (
	publish = "seq 1000 | mortarmq pub numbers\n"
	consume = "mortarmq sub numbers --group check --from earliest --until-end | sort -n | cmp - <(seq 1000)\n"
)

// withPodman gives the machine a container engine with a store of its own,
// which also answers to "docker" and "docker compose".
func (m *machine) withPodman() {
	root := m.TempDir()
	m.write("storage.conf", fmt.Sprintf("[storage]\ndriver='overlay'\ngraphroot='%s/store'\nrunroot='/run/%s'\n", root, m.Name()), 0o644)
	m.write("containers.conf", fmt.Sprintf(`[containers]
default_ulimits=['nofile=1024:1024', 'nproc=1024:1024']
log_driver='k8s-file'
[engine]
runtime='runc'
cgroup_manager='cgroupfs'
events_logger='file'
image_default_format='v2s2'
pull_policy='never'
lock_type='file'
tmp_dir='/run/%s-tmp'
[network]
network_backend='netavark'
network_config_dir='%s/networks'
`, m.Name(), root), 0o644)
	m.run("mkdir shims")
	m.write("shims/docker", `#!/bin/sh
[ "$1" = compose ] || exec podman "$@"
shift
exec docker-compose "$@"
`, 0o755)
	m.env = append(m.env, "PATH="+m.run("echo $PWD/shims:$PATH"), "BUILDAH_FORMAT=docker", "DOCKER_HOST=unix:///run/"+m.Name()+".sock",
		"CONTAINERS_STORAGE_CONF="+m.dir+"/storage.conf", "CONTAINERS_CONF="+m.dir+"/containers.conf")
	m.Cleanup(func() {
		if m.Failed() {
			logs, _ := m.try("for c in $(podman ps -a --format '{{.Names}}'); do echo == $c; podman logs --tail 12 $c 2>&1; done")
			m.Log(logs)
		}
		m.run("podman rm --all --force --time 0")
		// When a container's monitor exits, it runs a cleanup that mounts the
		// store again. The monitor of an exec stays for minutes, so the test
		// kills the monitors instead of waiting for them.
		m.run("while pkill -KILL -f '^[^ ]*(conmon|podman) .*" + root + "/store'; do sleep 0.1; done")
		m.run("umount --recursive --quiet " + root + "/store/overlay || true")
	})
}

// withImage unpacks the archive, and builds the image from it.
func (m *machine) withImage() {
	m.unpack()
	m.withPodman()
	m.run(m.manual("containers.md", "Containers", 2))
}
