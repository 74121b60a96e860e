package deploy

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// withAPIServer gives the machine a real API server, in which no pod runs.
func (m *machine) withAPIServer() {
	m.env = append(m.env, "KUBECONFIG="+m.dir+"/kubeconfig", "IMAGE=mortarmq")
	m.run(`echo test,admin,admin,system:masters > tokens.csv
		openssl genrsa -out accounts.key 2048
		kubectl config set-cluster test --server https://127.0.0.1:6443 --insecure-skip-tls-verify
		kubectl config set-credentials test --token test
		kubectl config set-context test --cluster test --user test
		kubectl config use-context test`)
	m.start("exec etcd --data-dir etcd --unsafe-no-fsync --log-level error")
	m.start(`exec kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 127.0.0.1 \
		--endpoint-reconciler-type none --cert-dir certs --token-auth-file tokens.csv --service-cluster-ip-range 10.96.0.0/24 \
		--service-account-issuer test --service-account-key-file accounts.key --service-account-signing-key-file accounts.key \
		--disable-admission-plugins TaintNodesByCondition`)
	m.await("kubectl get namespace default")
}

// withKubernetes gives the machine a real control plane, five machines to
// schedule on, volumes, and a stand-in for their kubelets.
func (m *machine) withKubernetes() *kubelet {
	m.withAPIServer()
	const flags = " --kubeconfig kubeconfig --leader-elect=false --secure-port 0"
	m.start("exec kube-scheduler" + flags)
	const controllers = "statefulset,job,disruption,endpointslice,serviceaccount,garbagecollector,persistentvolume-binder,pvc-protection"
	m.start("exec kube-controller-manager --controllers " + controllers + flags)

	var objects strings.Builder
	objects.WriteString(`{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner", "allowVolumeExpansion": true,
		"metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}}`)
	for i := range 5 {
		fmt.Fprintf(&objects, `{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "m%d", "labels": {"kubernetes.io/hostname": "m%[1]d"}},
			"status": {"capacity": {"cpu": "8", "memory": "32Gi", "pods": "20"}}}`, i)
	}
	for i := range 16 {
		fmt.Fprintf(&objects, `{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "v%d"},
			"spec": {"storageClassName": "local", "capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce", "ReadWriteMany"],
			"hostPath": {"path": "%s/v%[1]d"}}}`, i, m.dir)
	}
	objects.WriteString(`{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"},
		"spec": {"storageClassName": "local", "accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "10Gi"}}}}`)
	m.write("objects.json", objects.String(), 0o644)
	m.run("kubectl create -f objects.json; kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")

	// Only a real kubelet serves "kubectl exec".
	m.write("shims/kubectl", `#!/bin/sh
[ "$1" = exec ] || exec `+m.run("command -v kubectl")+` "$@"
pod=$2
shift 3
exec podman exec "$pod" "$@"
`, 0o755)
	return startKubelet(m)
}

// insecure is for the API server, and for probes, which Kubernetes does not
// verify either.
var insecure = &http.Client{Timeout: patience, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}

// api sends a request to the API server, and decodes the answer into result.
// The path is below the namespace default, unless it begins with a slash.
func api(method, path, body string, result any) error {
	if !strings.HasPrefix(path, "/") {
		path = "/api/v1/namespaces/default/" + path
	}
	req, err := http.NewRequest(method, "https://127.0.0.1:6443"+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer test")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/strategic-merge-patch+json")
	}
	resp, err := insecure.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	switch {
	case err != nil:
		return err
	case resp.StatusCode >= http.StatusMultipleChoices:
		return fmt.Errorf("%s %s: %s", method, path, answer)
	case result == nil:
		return nil
	}
	return json.Unmarshal(answer, result)
}
