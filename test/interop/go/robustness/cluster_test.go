package robustness

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.uber.org/zap"
)

// A member is a process of SERVER_PROGRAM. Its peers reach it through a proxy, which can partition the network.
type member struct {
	// The traffic generator calls only EndpointsGRPC.
	e2e.EtcdProcess
	clientURL string
	flags     []string
	process   atomic.Pointer[exec.Cmd]
}

func (m *member) EndpointsGRPC() []string { return []string{m.clientURL} }

func (m *member) start(t *testing.T) {
	process := exec.Command(os.Getenv("SERVER_PROGRAM"), m.flags...)
	require.NoError(t, process.Start())
	m.process.Store(process)
}

func (m *member) kill() {
	m.process.Load().Process.Kill()
	m.process.Load().Wait()
}

// isLeader waits until the member serves a linearizable read.
func (m *member) isLeader(t *testing.T) bool {
	client, err := clientv3.New(clientv3.Config{Endpoints: m.EndpointsGRPC(), Logger: zap.NewNop()})
	require.NoError(t, err)
	defer client.Close()
	_, err = client.Get(t.Context(), "ready")
	require.NoError(t, err)
	status, err := client.Status(t.Context(), m.clientURL)
	require.NoError(t, err)
	return status.Leader == status.Header.MemberId
}

// owns reports whether the member's process has the socket with this inode open. It needs Linux.
func (m *member) owns(inode string) bool {
	process := m.process.Load()
	if process == nil {
		return false
	}
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", process.Process.Pid))
	for _, descriptor := range descriptors {
		if target, _ := os.Readlink(descriptor); target == "socket:["+inode+"]" {
			return true
		}
	}
	return false
}

type cluster struct {
	members []*member
	// The member that no peer traffic reaches or leaves, if any. Its clients still reach it.
	isolated atomic.Pointer[member]
}

func startCluster(t *testing.T) *cluster {
	c := &cluster{members: []*member{{}, {}, {}}}
	proxies, initial := []net.Listener{}, []string{}
	for i := range c.members {
		proxies = append(proxies, listen(t))
		initial = append(initial, fmt.Sprintf("n%d=http://%s", i, proxies[i].Addr()))
	}
	for i, m := range c.members {
		client, peer := listen(t), listen(t)
		client.Close()
		peer.Close()
		m.clientURL = "http://" + client.Addr().String()
		m.flags = []string{
			fmt.Sprint("--name=n", i), "--data-dir=" + t.TempDir(), "--initial-cluster=" + strings.Join(initial, ","),
			"--listen-client-urls=" + m.clientURL, "--advertise-client-urls=" + m.clientURL,
			"--listen-peer-urls=http://" + peer.Addr().String(),
			"--initial-advertise-peer-urls=http://" + proxies[i].Addr().String(),
			"--watch-progress-notify-interval=100ms",
		}
		go c.serveProxy(proxies[i], m, peer.Addr().String())
		m.start(t)
		t.Cleanup(m.kill)
	}
	c.find(t, true)
	return c
}

// find waits until all members serve reads, and returns the leader or a follower.
func (c *cluster) find(t *testing.T, isLeader bool) (found *member) {
	for found == nil {
		for _, m := range c.members {
			if m.isLeader(t) == isLeader {
				found = m
			}
		}
	}
	return found
}

func (c *cluster) serveProxy(proxy net.Listener, target *member, address string) {
	for {
		inbound, err := proxy.Accept()
		if err != nil {
			return
		}
		outbound, err := net.Dial("tcp", address)
		if err != nil {
			inbound.Close()
			continue
		}
		source := c.sourceOf(inbound)
		isCut := func() bool {
			isolated := c.isolated.Load()
			return isolated != nil && (isolated == source || isolated == target)
		}
		go forward(inbound, outbound, isCut)
		go forward(outbound, inbound, isCut)
	}
}

// sourceOf returns the member that opened a connection, or nil if the connection is already closed.
func (c *cluster) sourceOf(connection net.Conn) *member {
	table, _ := os.ReadFile("/proc/net/tcp")
	local := fmt.Sprintf(":%04X", connection.RemoteAddr().(*net.TCPAddr).Port)
	remote := fmt.Sprintf(":%04X", connection.LocalAddr().(*net.TCPAddr).Port)
	for line := range strings.Lines(string(table)) {
		fields := strings.Fields(line)
		if !strings.HasSuffix(fields[1], local) || !strings.HasSuffix(fields[2], remote) {
			continue
		}
		for _, m := range c.members {
			if m.owns(fields[9]) {
				return m
			}
		}
	}
	return nil
}

// forward holds the bytes back during a partition and delivers them late, as TCP does.
func forward(from, to net.Conn, isCut func() bool) {
	defer to.Close()
	buffer := make([]byte, 64*1024)
	for {
		count, readError := from.Read(buffer)
		for isCut() {
			time.Sleep(10 * time.Millisecond)
		}
		if _, writeError := to.Write(buffer[:count]); readError != nil || writeError != nil {
			return
		}
	}
}

func listen(t *testing.T) net.Listener {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { listener.Close() })
	return listener
}
