package deploy

import (
	"os/exec"
	"strings"
	"testing"
)

// mainJob runs it with the programs on the PATH, and a kill in the middle.
func (m *machine) mainJob() {
	kill := m.start("exec mortarmqd")
	m.run(publish)
	kill()
	m.start("exec mortarmqd")
	m.run(consume)
}

// Goal: the archive works by itself, and has the whole manual.
func TestArchive(t *testing.T) {
	m := newMachine(t)
	m.unpack()
	m.mainJob()
	m.run("diff -r docs " + ask(t, "git", "rev-parse", "--show-toplevel") + "/docs")
	m.prints("source completions/mortarmq.bash; complete -p mortarmq", "__start_mortarmq")
	if warnings := m.run("for page in man/*; do man --warnings -l $page 2>&1 >/dev/null; done"); warnings != "" {
		t.Error(warnings)
	}
	m.run("helm template deploy/helm/mortarmq --set monitoring.rules=true,monitoring.dashboard=true")
}

// ask runs a program in the checkout.
func ask(t *testing.T, program string, args ...string) string {
	out, err := exec.Command(program, args...).Output()
	if err != nil {
		t.Fatal(program, args, err)
	}
	return strings.TrimSpace(string(out))
}

// Goal: go install works in a clone of the last commit. The module cache of
// this machine serves as the proxy.
func TestGoInstall(t *testing.T) {
	m := newMachine(t)
	m.run("git init -q --bare -b main repo && git -C repo fetch -q " + ask(t, "git", "rev-parse", "--show-toplevel") + " HEAD:main")
	// With -trimpath it finds in the build cache what goreleaser has compiled.
	m.env = append(m.env, "GOPATH="+m.dir, "GOMODCACHE="+m.dir+"/modules", "GOBIN=", "GOFLAGS=-modcacherw -trimpath", "GOSUMDB=off", "CGO_ENABLED=0",
		"GOPROXY=file://"+ask(t, "go", "env", "GOMODCACHE")+"/cache/download",
		"GOCACHE="+ask(t, "go", "env", "GOCACHE"), "PATH="+m.run("echo $PWD/bin:$PATH"))
	m.run("git clone -q repo checkout && cd checkout\n" + m.manual("deploy.md", "With Go", 1))
	m.prints("mortarmqd --version", "mortarmqd v")
	m.mainJob()
}

// Goal: deb and rpm run under a real systemd with all of the unit's hardening.
// An upgrade keeps the process and the configuration, and a removal the data.
func TestLinuxPackages(t *testing.T) {
	m := newMachine(t)
	m.withPodman()
	m.run("podman import " + *debian + " debian")
	for _, p := range []struct{ name, install, upgrade, remove string }{
		{"deb", m.manual("deploy.md", "deb and rpm", 1), "dpkg -i mortarmq_*_amd64.deb", "apt purge --yes mortarmq"},
		// On Debian, rpm does not know what is installed.
		{"rpm", "rpm -i --nodeps mortarmq-*.x86_64.rpm; systemctl enable --now mortarmq", "rpm -U --nodeps --force mortarmq-*.x86_64.rpm", "rpm -e mortarmq"},
	} {
		t.Log(p.name)
		// systemd needs SYS_ADMIN to confine its units, and skips that without.
		m.run("podman run -d --name " + p.name + " --network none --systemd always --cap-add SYS_ADMIN -v $DIST:/dist:ro -w /dist debian /lib/systemd/systemd")
		in := func(script string) string {
			return "podman exec -i " + p.name + " bash -eu -o pipefail <<'END'\n" + script + "\nEND"
		}
		const pid = "$(systemctl show --value -p MainPID mortarmq)"
		m.await(in("systemctl is-active multi-user.target"))
		m.run(in(p.install))
		m.run(in("mortarmqd --health-check")) // at once: the start has waited
		m.prints(in("systemctl status mortarmq"), `Status: "healthy"`)
		m.run(in(publish))
		m.prints(in("systemctl is-enabled mortarmq-backup || stat -c %a /etc/mortarmq/backup.env"), "disabled\n600")

		m.prints(in("stat -c %U /proc/"+pid), "mortarmq")
		m.prints(in("grep CapBnd /proc/"+pid+"/status"), "0000000000000000")
		m.prints(in("findmnt -n -o OPTIONS --task "+pid+" /"), "ro,")
		m.prints(in("man mortarmqd"), "--data-dir")
		m.prints(in("man mortarmq topics"), "create")

		m.run(in("echo // mine >> /etc/mortarmq/mortarmq.json"))
		before := m.run(in("echo " + pid))
		m.prints(in(p.upgrade), "still runs")
		m.prints(in("echo "+pid+" $(tail -1 /etc/mortarmq/mortarmq.json)"), before+" // mine")

		m.run(in("kill -9 " + pid))
		m.await(in("mortarmqd --health-check"))
		m.run(in(consume))

		m.run(in("mortarmq backup /backups/mortarmq; echo too late | mortarmq pub numbers"))
		m.run(in(m.manual("backup.md", "With the deb or rpm", 1)))
		m.run(in(strings.Replace(consume, "--group check", "--group restored", 1)))
		m.prints(in(m.manual("access.md", "With the deb or rpm", 1)), `"sequence"`)

		m.run(in(p.remove))
		m.prints(in("systemctl is-active mortarmq || journalctl -u mortarmq"), "msg=stopped")
		m.run(in("test ! -e /usr/bin/mortarmqd; test -d /var/lib/mortarmq/journal"))
	}
}
