package deploy

import (
	"strings"
	"testing"
)

// Goal: the image keeps its data in the volume, runs without root, has a health
// check that works, and admits nobody without a token unless it is told to.
func TestImage(t *testing.T) {
	m := newMachine(t)
	m.withImage()
	m.refuses("docker run --rm mortarmq", "allow_anonymous")

	m.run(m.manual("containers.md", "One node", 1))
	m.await("podman healthcheck run mortarmq")
	m.prints("stat -c %u /proc/$(podman inspect --type container -f '{{.State.Pid}}' mortarmq)", "65532")
	m.run(publish + "curl -sf -d paid http://127.0.0.1:7180/v1/topics/orders/messages")
	m.prints("docker stop mortarmq; docker wait mortarmq", "mortarmq\n0")
	m.run("docker rm mortarmq")

	m.run(m.manual("containers.md", "With users", 1))
	m.await("podman healthcheck run mortarmq")
	m.refuses(consume, "AUTH")
	m.run("export MORTARMQ_TOKEN_FILE=root.token\n" + consume)

	// The first node of a cluster runs, and is not ready.
	m.run("docker run -d --name alone -v $PWD/root.token:/secret:U " +
		"-e MORTARMQD_PEERS=127.0.0.1:7189,127.0.0.1:7172/127.0.0.1:7182,127.0.0.1:7173/127.0.0.1:7183 " +
		"mortarmq --allow-anonymous --node-id 1 --cluster-secret-file /secret")
	m.await("docker exec alone mortarmqd --health-check=live --node-id 1 --cluster-secret-file /secret")
	m.refuses("podman healthcheck run alone", "unhealthy")
}

// Goal: the image restores a backup that only root can read, and the broker
// starts on it.
func TestImageRestores(t *testing.T) {
	m := newMachine(t)
	m.withImage()
	m.run(m.manual("containers.md", "One node", 1))
	m.run(publish + "mortarmq backup backup; echo too late | mortarmq pub numbers")
	steps := m.manual("backup.md", "In the image", 1)
	m.refuses(strings.NewReplacer("--user 0 ", "", "restored:", "refused:").Replace(steps), "--user 0")
	m.run(steps)
	m.run(strings.Replace(m.manual("containers.md", "One node", 1), "-v mortarmq:", "-v restored:", 1) + consume)
}

// Goal: the image can be built in a checkout, too.
func TestImageFromCheckout(t *testing.T) {
	m := newMachine(t)
	m.withPodman()
	m.run("git clone -q " + ask(t, "git", "rev-parse", "--show-toplevel") + " checkout")
	m.env = append(m.env, "GOCACHE="+ask(t, "go", "env", "GOCACHE"), "GOMODCACHE="+ask(t, "go", "env", "GOMODCACHE"))
	// The inherited GOFLAGS may have -buildvcs=false, which leaves the program
	// without a version.
	m.env = append(m.env, "GOFLAGS=-trimpath")
	m.run("cd checkout\n" + m.manual("containers.md", "Containers", 1))
	m.prints("docker run --rm mortarmq --version", "mortarmqd v")
}

// Goal: the image can be built from source. No registry can be reached, so
// Debian with this machine's Go and its caches stands in for Go's image.
func TestImageFromSource(t *testing.T) {
	m := newMachine(t)
	m.withPodman()
	m.run("git clone -q " + ask(t, "git", "rev-parse", "--show-toplevel") + " checkout")
	image := "podman import --change ENV=PATH=/GOROOT/bin:/usr/bin:/bin --change ENV=GOPROXY=off"
	build := strings.TrimSuffix(m.manual("containers.md", "Containers", 3), ".\n") + "--build-arg GO_IMAGE=localhost/go"
	for _, name := range []string{"GOROOT", "GOCACHE", "GOMODCACHE"} {
		image += " --change ENV=" + name + "=/" + name
		build += " --volume " + ask(t, "go", "env", name) + ":/" + name
	}
	m.run(image + " " + *debian + " localhost/go")
	m.run("cd checkout\n" + build + " .")
	m.run(m.manual("containers.md", "One node", 1))
	m.await("podman healthcheck run mortarmq")
}

// Goal: both compose files work, for clients on the machine and in containers.
func TestCompose(t *testing.T) {
	m := newMachine(t)
	m.withImage()
	m.start("exec podman system service --time 0 $DOCKER_HOST")
	// Podman leaves the timer of health checks to systemd.
	m.start("while sleep 3; do podman ps -q | xargs -rn1 podman healthcheck run; done")
	m.await("docker compose ls")

	const one = "docker compose -f deploy/compose/one/compose.yaml "
	m.run(m.manual("containers.md", "Compose", 1) + publish + "curl -sf -X PUT http://127.0.0.1:7180/v1/topics/jobs\n" + one + "down")
	m.run(m.manual("containers.md", "Compose", 1) + consume + one + "down --volumes")

	m.prints(m.manual("containers.md", "Compose", 2), "leader")
	// Unless it is set, the address of Podman's bridge can change with each new
	// container. The others then lose their DNS until their ARP entries expire.
	m.run("ip -br link show type bridge | while read -r name _ address _; do ip link set $name address $address; done")
	m.env = append(m.env, "MORTARMQ_ADDR=127.0.0.1:7181,127.0.0.1:7182,127.0.0.1:7183", "MORTARMQ_ADMIN=127.0.0.1:7191,127.0.0.1:7192,127.0.0.1:7193")
	for _, node := range []string{"node1", "node2", "node3"} {
		m.run("echo paid | docker run --rm -i --network mortarmq-cluster_default --entrypoint mortarmq mortarmq pub orders --addr " + node + ":7188")
	}
	m.run(publish + "for n in 1 2 3; do curl -sf -d paid http://127.0.0.1:717$n/v1/topics/orders/messages; done")
	m.run("docker stop mortarmq-cluster-node$(mortarmq leader get | cut -f1)-1")
	m.run(consume)
}
