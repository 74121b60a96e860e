package deploy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"
)

// kubelet stands in for the kubelets of all machines. It runs the pods that the
// scheduler has placed with Podman, reports what their probes say, and stops
// those that are deleted. So the real controllers pace an update. Unlike a real
// kubelet it restarts nothing.
type kubelet struct {
	m       *machine
	started atomic.Int64 // pods, without those of Jobs
	// Podman can lose a name in its DNS if it starts or stops two containers at
	// once.
	network sync.Mutex
}

const kubeletEvery = 500 * time.Millisecond

func startKubelet(m *machine) *kubelet {
	m.run("podman network create pods")
	k := &kubelet{m: m}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	m.Cleanup(func() {
		cancel()
		running.Wait()
	})
	running.Go(func() {
		seen := map[string]bool{}
		for ; ctx.Err() == nil; time.Sleep(kubeletEvery) {
			var list struct{ Items []*pod }
			if err := api(http.MethodGet, "pods", "", &list); err != nil {
				m.Error(err)
			}
			for _, p := range list.Items {
				if p.Spec.NodeName == "" || seen[p.Metadata.UID] {
					continue
				}
				seen[p.Metadata.UID] = true
				running.Go(func() {
					if err := k.run(ctx, p); err != nil {
						m.Errorf("pod %s: %v", p.Metadata.Name, err)
					}
				})
			}
		}
	})
	return k
}

func (k *kubelet) podman(args ...string) (string, error) {
	k.network.Lock()
	defer k.network.Unlock()
	return k.m.call(append([]string{"podman"}, args...)...)
}

// run takes a pod through its life.
func (k *kubelet) run(ctx context.Context, p *pod) error {
	name := p.Metadata.Name
	volumes, err := k.fillVolumes(p)
	if err != nil {
		return err
	}
	for _, c := range p.Spec.InitContainers {
		if _, err := k.m.call(append([]string{"podman", "run", "--rm"}, p.podmanArgs(&c, volumes)...)...); err != nil {
			return err
		}
	}
	c := &p.Spec.Containers[0]
	if _, err := k.podman(append([]string{"run", "-d", "--name", name}, p.podmanArgs(c, volumes)...)...); err != nil {
		return err
	}
	if p.Spec.RestartPolicy == "Never" {
		return k.finishJob(ctx, p)
	}
	k.started.Add(1)
	if err := k.watch(ctx, p); err != nil || ctx.Err() != nil {
		return err
	}
	return k.stop(p)
}

// finishJob reports how the pod of a Job ends, unless it is deleted before.
func (k *kubelet) finishJob(ctx context.Context, p *pod) error {
	name := p.Metadata.Name
	phase := make(chan string, 1)
	go func() {
		if code, err := k.m.call("podman", "wait", name); err != nil || code != "0" {
			phase <- "Failed"
			return
		}
		phase <- "Succeeded"
	}()
	for {
		select {
		case <-ctx.Done():
			return nil
		case end := <-phase:
			return api(http.MethodPatch, "pods/"+name+"/status", fmt.Sprintf(`{"status": {"phase": %q}}`, end), nil)
		case <-time.After(kubeletEvery):
		}
		var now pod
		if err := api(http.MethodGet, "pods/"+name, "", &now); err != nil {
			return err
		}
		if now.Metadata.DeletionTimestamp != "" {
			return k.stop(p)
		}
	}
}

// stop ends a pod that is being deleted.
func (k *kubelet) stop(p *pod) error {
	name, c := p.Metadata.Name, &p.Spec.Containers[0]
	time.Sleep(time.Duration(c.Lifecycle.PreStop.Sleep.Seconds) * time.Second)
	if _, err := k.podman("rm", "--force", "--time", fmt.Sprint(p.Spec.TerminationGracePeriodSeconds), name); err != nil {
		return err
	}
	return api(http.MethodDelete, "pods/"+name+"?gracePeriodSeconds=0", "", nil)
}

// watch probes a pod and keeps its files current, until it is deleted.
func (k *kubelet) watch(ctx context.Context, p *pod) error {
	name, c := p.Metadata.Name, &p.Spec.Containers[0]
	ip, err := k.podman("inspect", "-f", "{{.NetworkSettings.Networks.pods.IPAddress}}", name)
	if err != nil || ip == "" { // without an address it has ended already
		ip = "127.0.0.2"
	}
	var up bool
	var reported string
	var failures int
	for ; ctx.Err() == nil; time.Sleep(kubeletEvery) {
		var now pod
		if err := api(http.MethodGet, "pods/"+name, "", &now); err != nil || now.Metadata.DeletionTimestamp != "" {
			return err
		}
		_, _ = k.fillVolumes(p) // an uninstall deletes the Secret before the pod

		up = up || c.passes(c.StartupProbe, ip)
		if failures++; !up || c.passes(c.LivenessProbe, ip) {
			failures = 0
		}
		if failures >= c.LivenessProbe.FailureThreshold {
			return errors.New("the liveness probe fails")
		}
		ready := "False"
		if up && c.passes(c.ReadinessProbe, ip) {
			ready = "True"
		}
		if ready == reported {
			continue
		}
		reported = ready
		status := fmt.Sprintf(`{"status": {"phase": "Running", "podIP": %q, "conditions": [{"type": "Ready", "status": %q, "lastTransitionTime": %q}]}}`,
			ip, ready, time.Now().UTC().Format(time.RFC3339))
		if err := api(http.MethodPatch, "pods/"+name+"/status", status, nil); err != nil {
			return err
		}
	}
	return nil
}

// fillVolumes returns the directory of each volume, with its current files.
func (k *kubelet) fillVolumes(p *pod) (map[string]string, error) {
	dirs := map[string]string{}
	for _, v := range p.Spec.Volumes {
		var err error
		if claim := v.PersistentVolumeClaim.ClaimName; claim != "" {
			dirs[v.Name], err = k.mountClaim(claim, p.Spec.SecurityContext.FSGroup)
		} else {
			dirs[v.Name] = filepath.Join(k.m.dir, "pods", p.Metadata.UID, v.Name)
			err = writeFiles(dirs[v.Name], &v)
		}
		if err != nil {
			return nil, err
		}
	}
	return dirs, nil
}

// mountClaim returns a directory like the root of a new ext4 with an fsGroup.
func (k *kubelet) mountClaim(name string, group int) (string, error) {
	var claim struct{ Spec struct{ VolumeName string } }
	if err := api(http.MethodGet, "persistentvolumeclaims/"+name, "", &claim); err != nil {
		return "", err
	}
	dir := filepath.Join(k.m.dir, claim.Spec.VolumeName)
	return dir, errors.Join(os.MkdirAll(dir+"/lost+found", 0o700), os.Chown(dir, 0, group), os.Chmod(dir, 0o775|os.ModeSetgid))
}

// writeFiles writes the keys of a ConfigMap or a Secret into dir.
func writeFiles(dir string, v *volume) error {
	var secret struct{ Data map[string][]byte }
	var config struct{ Data map[string]string }
	var err error
	if v.ConfigMap.Name != "" {
		err = api(http.MethodGet, "configmaps/"+v.ConfigMap.Name, "", &config)
	} else {
		err = api(http.MethodGet, "secrets/"+v.Secret.SecretName, "", &secret)
	}
	files := map[string][]byte{}
	for key, text := range config.Data {
		files[key] = []byte(text)
	}
	if len(v.Secret.Items) == 0 && secret.Data != nil {
		files = secret.Data
	}
	for _, item := range v.Secret.Items {
		files[item.Path] = secret.Data[item.Key]
	}
	err = errors.Join(err, os.MkdirAll(dir, 0o755))
	for name, text := range files {
		// The broker must never read half a file.
		err = errors.Join(err, os.WriteFile(dir+"/.new", text, 0o644), os.Rename(dir+"/.new", filepath.Join(dir, name)))
	}
	return err
}
