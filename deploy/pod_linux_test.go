package deploy

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
)

// pod has the fields of a Pod that the chart uses.
type pod struct {
	Metadata struct {
		Name, UID, DeletionTimestamp string
		Labels                       map[string]string
	}
	Spec struct {
		NodeName, Hostname, Subdomain string
		RestartPolicy                 string
		TerminationGracePeriodSeconds int
		SecurityContext               struct{ RunAsUser, RunAsGroup, FSGroup int }
		InitContainers, Containers    []container
		Volumes                       []volume
	}
}

type volume struct {
	Name      string
	ConfigMap struct{ Name string }
	Secret    struct {
		SecretName string
		Items      []struct{ Key, Path string }
	}
	PersistentVolumeClaim struct{ ClaimName string }
}

type container struct {
	Image         string
	Command, Args []string
	Env           []struct {
		Name, Value string
		ValueFrom   struct{ FieldRef struct{ FieldPath string } }
	}
	VolumeMounts []struct {
		Name, MountPath string
		ReadOnly        bool
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	SecurityContext struct {
		ReadOnlyRootFilesystem bool
		Capabilities           struct{ Drop []string }
	}
	Resources struct{ Limits struct{ Memory string } }
	Lifecycle struct {
		PreStop struct{ Sleep struct{ Seconds int } }
	}
	StartupProbe, LivenessProbe, ReadinessProbe probe
}

type probe struct {
	HTTPGet          struct{ Path, Port, Scheme string }
	FailureThreshold int
}

// podmanArgs returns the arguments of "podman run" for a container of the pod.
// volumes has the directory of each volume.
func (p *pod) podmanArgs(c *container, volumes map[string]string) []string {
	user := p.Spec.SecurityContext
	args := []string{"--network", "pods", "--no-healthcheck", "--image-volume", "ignore", "--security-opt", "no-new-privileges",
		"--user", fmt.Sprintf("%d:%d", user.RunAsUser, user.RunAsGroup), "--group-add", fmt.Sprint(user.FSGroup),
		"--memory", strings.TrimSuffix(c.Resources.Limits.Memory, "i"), "--cap-drop", strings.Join(c.SecurityContext.Capabilities.Drop, ","),
		fmt.Sprint("--read-only=", c.SecurityContext.ReadOnlyRootFilesystem), "--read-only-tmpfs=false",
		"-e", "KUBERNETES_SERVICE_HOST=127.0.0.1"} // by it a broker knows that it is a pod
	if p.Spec.Subdomain != "" {
		args = append(args, "--hostname", p.Spec.Hostname, "--network-alias", p.Spec.Hostname+"."+p.Spec.Subdomain+".default.svc.cluster.local")
	}
	for _, mount := range c.VolumeMounts {
		mode := ":rw"
		if mount.ReadOnly {
			mode = ":ro"
		}
		args = append(args, "-v", volumes[mount.Name]+":"+mount.MountPath+mode)
	}
	var earlier []string // a value may refer to the variables before it
	for _, e := range c.Env {
		value := strings.NewReplacer(earlier...).Replace(e.Value)
		if e.ValueFrom.FieldRef.FieldPath == "metadata.name" {
			value = p.Metadata.Name
		}
		earlier = append(earlier, "$("+e.Name+")", value)
		args = append(args, "-e", e.Name+"="+value)
	}
	if len(c.Command) > 0 {
		command, _ := json.Marshal(c.Command) // strings cannot fail
		args = append(args, "--entrypoint", string(command))
	}
	args = append(args, c.Image)
	for _, arg := range c.Args {
		args = append(args, strings.NewReplacer(earlier...).Replace(arg))
	}
	return args
}

// passes reports whether the container at ip passes a probe.
func (c *container) passes(p probe, ip string) bool {
	for _, port := range c.Ports {
		if port.Name != p.HTTPGet.Port {
			continue
		}
		resp, err := insecure.Get(fmt.Sprintf("%s://%s:%d%s", strings.ToLower(p.HTTPGet.Scheme), ip, port.ContainerPort, p.HTTPGet.Path))
		if err != nil {
			return false
		}
		resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	}
	return false
}
