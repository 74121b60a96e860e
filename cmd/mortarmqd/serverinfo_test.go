//go:build linux || darwin

package main

import (
	"io"
	"net"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/version"
	"github.com/mortarmq/mortarmq/wire"
)

// serverInfo asks a broker for its SERVER_INFO.
func serverInfo(t *testing.T, addr string) wire.ConnectResult {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	hello := wire.Connect{ProtocolVersion: wire.Version, ClientFlags: wire.FlagConnectServerInfo}
	if _, err := conn.Write(hello.Append(nil)); err != nil {
		t.Fatal(err)
	}
	head := make([]byte, 5)
	if _, err := io.ReadFull(conn, head); err != nil {
		t.Fatal(err)
	}
	payload := make([]byte, int(head[2])<<8+int(head[3])-1)
	if _, err := io.ReadFull(conn, payload); err != nil {
		t.Fatal(err)
	}
	var ok wire.OK
	var res wire.ConnectResult
	if err := ok.Decode(payload); err != nil || wire.Op(head[4]) != wire.OpOK {
		t.Fatalf("%v: %v", wire.Op(head[4]), err)
	}
	if err := res.Decode(ok.Result, hello.ClientFlags); err != nil || !res.HasInfo {
		t.Fatalf("%+v: %v", res, err)
	}
	return res
}

// Goal: SERVER_INFO has the configured values, also 0 for no wait. The cluster
// id stays with the directory, and another directory has another one.
func TestServerInfo(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	args := []string{"--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0"}
	p := start(t, append(args, "--data-dir", dir, "--delivery-lease-ms", "1500", "--poll-max-wait-ms", "0", "--delivery-max-attempts", "9",
		"--credit-initial-count", "11", "--credit-initial-bytes", "13")...)
	first := serverInfo(t, p.client)
	if i := &first.Info; i.DeliveryLeaseMillis != 1500 || i.MemberTimeoutMillis != 10_000 || i.PollMaxWaitMillis != 0 || i.DeliveryMaxAttempts != 9 ||
		i.CreditCount != 11 || i.CreditBytes != 13 || string(i.Version) != version.String() || string(first.Hint.Addr) != p.client {
		t.Errorf("%+v", first)
	}
	p.kill()
	p = start(t, append(args, "--data-dir", dir)...)
	again := serverInfo(t, p.client)
	i := &again.Info
	hasDefaults := i.PollMaxWaitMillis == 5000 && i.DeliveryLeaseMillis == 30_000
	if i.ClusterID != first.Info.ClusterID || !hasDefaults || again.Hint.LeaderEpoch < first.Hint.LeaderEpoch {
		t.Errorf("%+v after %+v", again, first)
	}
	other := serverInfo(t, start(t, append(args, "--data-dir", t.TempDir())...).client)
	if other.Info.ClusterID == first.Info.ClusterID {
		t.Errorf("two directories have the cluster id %x", other.Info.ClusterID)
	}
}
