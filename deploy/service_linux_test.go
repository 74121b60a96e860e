package deploy

import (
	"fmt"
	"io"
	"math/rand/v2"
	stdnet "net"
	"net/http"
	"strconv"
)

// forwardService stands in for a load balancer. It passes connections to a port
// on 127.0.0.1 on to the ready endpoints of the Service mortarmq.
func (m *machine) forwardService(name string, port int) {
	l, err := stdnet.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		m.Fatal(err)
	}
	m.Cleanup(func() { l.Close() })
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go forward(client, name)
		}
	}()
}

func forward(client stdnet.Conn, portName string) {
	defer client.Close()
	addrs := readyEndpoints(portName)
	if len(addrs) == 0 {
		return
	}
	node, err := stdnet.Dial("tcp", addrs[rand.IntN(len(addrs))])
	if err != nil {
		return
	}
	go func() {
		_, _ = io.Copy(node, client) // either end may break off
		node.Close()
	}()
	_, _ = io.Copy(client, node)
}

func readyEndpoints(portName string) (addrs []string) {
	var list struct {
		Items []struct {
			Ports []struct {
				Name string
				Port int
			}
			Endpoints []struct {
				Addresses  []string
				Conditions struct{ Ready bool }
			}
		}
	}
	const path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?labelSelector=kubernetes.io/service-name=mortarmq"
	if api(http.MethodGet, path, "", &list) != nil {
		return nil
	}
	for _, slice := range list.Items {
		for _, port := range slice.Ports {
			for _, e := range slice.Endpoints {
				if port.Name == portName && e.Conditions.Ready {
					addrs = append(addrs, stdnet.JoinHostPort(e.Addresses[0], strconv.Itoa(port.Port)))
				}
			}
		}
	}
	return addrs
}
