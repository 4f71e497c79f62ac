// Package testserver replaces the package of that name in a copy of k8s.io/apiserver. Instead of embedding etcd, it
// starts the program in SERVER_PROGRAM for each test.
package testserver

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

// T is the name under which Kubernetes's helpers pass a test.
type T = testing.TB

// RunEtcd starts a member that stops with the test, and returns a client that records its calls.
func RunEtcd(t T, changes ...func(*embed.Config)) *kubernetes.Client {
	// The tests change only the interval of progress notifications.
	config := &embed.Config{WatchProgressNotifyInterval: 10 * time.Minute}
	for _, change := range changes {
		change(config)
	}
	clientURL, peerURL := nextURL(t), nextURL(t)
	member := exec.Command(os.Getenv("SERVER_PROGRAM"),
		"--data-dir="+t.TempDir(),
		"--listen-client-urls="+clientURL, "--advertise-client-urls="+clientURL,
		"--listen-peer-urls="+peerURL, "--initial-advertise-peer-urls="+peerURL, "--initial-cluster=default="+peerURL,
		fmt.Sprintf("--watch-progress-notify-interval=%dms", config.WatchProgressNotifyInterval.Milliseconds()))
	var output bytes.Buffer
	member.Stdout, member.Stderr = &output, &output
	check(t, member.Start())
	t.Cleanup(func() {
		member.Process.Kill()
		member.Wait()
		if t.Failed() {
			t.Logf("the member ended with %v, and printed:\n%s", member.ProcessState, &output)
		}
	})
	awaitListener(t, clientURL[len("http://"):])

	client, err := kubernetes.New(clientv3.Config{Endpoints: []string{clientURL}, Logger: zap.NewNop()})
	check(t, err)
	t.Cleanup(func() { client.Close() })
	// Without a deadline, the client waits forever for a member that has exited.
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err = client.KV.Get(ctx, "ready")
	check(t, err)
	recorder := storagetesting.NewKubernetesRecorder(client.Kubernetes)
	client.KV, client.Kubernetes = storagetesting.NewKVRecorder(client.KV, recorder), recorder
	return client
}

func awaitListener(t testing.TB, address string) {
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if connection, err := net.Dial("tcp", address); err == nil {
			connection.Close()
			return
		}
	}
	t.Fatal("the member did not start")
}

var usedAddressCount atomic.Int64

// nextURL takes an unused address from FREE_ADDRESSES. A port that the kernel chose could be given to another process
// before the member listens on it.
func nextURL(t testing.TB) string {
	addresses := strings.Split(os.Getenv("FREE_ADDRESSES"), ",")
	count := int(usedAddressCount.Add(1))
	if count > len(addresses) {
		t.Fatalf("all %d addresses in FREE_ADDRESSES are used", len(addresses))
	}
	return "http://" + addresses[count-1]
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
