// Tests large requests of etcd's Go client, which zlayer-etcd decodes only for an authenticated caller.
package auth

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

var large = strings.Repeat("x", 20_000)

// The self-signed certificate of the user "carol". The members use it too, and trust it.
var certFile, keyFile = os.Getenv("CERT_FILE"), os.Getenv("KEY_FILE")

func TestCertificateUser(t *testing.T) {
	members, root := start(t, 1)
	carol := withCertificate(t, members[0])
	if _, err := carol.Put(t.Context(), "key", large); err != rpctypes.ErrPermissionDenied {
		t.Fatalf("before the user exists: %v", err)
	}
	addUser(t, root, "carol")
	must(carol.Put(t.Context(), "key", large))
}

func TestExpiredTokenIsRenewed(t *testing.T) {
	members, _ := start(t, 1, "--auth-token=jwt,sign-method=ES256,ttl=3s,priv-key="+keyFile)
	var rejections atomic.Int32
	client := withPassword(t, members[0], "root", onInvalidToken(func() { rejections.Add(1) }))
	events := client.Watch(t.Context(), "key", etcd.WithRev(1))
	for version := int64(1); rejections.Load() < 2; version++ {
		must(client.Put(t.Context(), "key", strings.Repeat(large, 10)))
		if seen := (<-events).Events[0].Kv.Version; seen != version {
			t.Fatalf("version %d instead of %d", seen, version)
		}
	}
}

func TestNewUsersOnLaggingMember(t *testing.T) {
	members, root := start(t, 3)
	lagging := members[1]
	if status := must(root.Status(t.Context(), lagging.plain)); status.Leader == status.Header.MemberId {
		lagging = members[2]
	}
	carol := withCertificate(t, lagging)
	// After this linearizable read, the member knows that authentication is enabled.
	must(carol.AuthStatus(t.Context()))
	lagging.inbound.Lock()
	addUser(t, root, "carol")
	addUser(t, root, "alice")
	written := make(chan error)
	go func() {
		_, err := carol.Put(t.Context(), "carol", large)
		written <- err
	}()
	// As with a balancer, the first login goes to another member.
	var hasLoggedIn atomic.Bool
	redirect := func(ctx context.Context, method string, request, reply any, to *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		if strings.HasSuffix(method, "/Authenticate") && !hasLoggedIn.Swap(true) {
			return root.ActiveConnection().Invoke(ctx, method, request, reply)
		}
		return invoke(ctx, method, request, reply, to, options...)
	}
	// The member catches up only once it has rejected the new token.
	alice := withPassword(t, lagging, "alice", redirect, onInvalidToken(sync.OnceFunc(lagging.inbound.Unlock)))
	must(alice.Put(t.Context(), "alice", large))
	check(<-written)
	for _, key := range []string{"alice", "carol"} {
		if version := must(root.Get(t.Context(), key)).Kvs[0].Version; version != 1 {
			t.Errorf("%s was written %d times", key, version)
		}
	}
}

type member struct {
	plain, secure, peer string
	// While it is locked, the member receives nothing on its peer port.
	inbound sync.RWMutex
}

// Starts a cluster with authentication, and connects to its first member as root.
func start(t *testing.T, count int, flags ...string) ([]*member, *etcd.Client) {
	free := strings.Split(os.Getenv("FREE_ADDRESSES"), ",")
	var members []*member
	var cluster []string
	for i := range count {
		each := &member{plain: "http://" + free[3*i], secure: "https://" + free[3*i+1], peer: free[3*i+2]}
		proxy := must(net.Listen("tcp", "127.0.0.1:0"))
		t.Cleanup(func() { proxy.Close() })
		go each.forward(proxy)
		members, cluster = append(members, each), append(cluster, fmt.Sprintf("n%d=http://%s", i, proxy.Addr()))
	}
	for i, each := range members {
		command := exec.CommandContext(t.Context(), os.Getenv("SERVER_PROGRAM"), append(flags,
			fmt.Sprint("--name=n", i), "--data-dir="+filepath.Join(t.TempDir(), "data"),
			"--initial-cluster="+strings.Join(cluster, ","), "--listen-peer-urls=http://"+each.peer,
			"--listen-client-urls="+each.plain+","+each.secure, "--election-timeout=5000", "--client-cert-auth",
			"--cert-file="+certFile, "--key-file="+keyFile, "--trusted-ca-file="+certFile)...)
		command.Stderr = os.Stderr
		check(command.Start())
		t.Cleanup(func() { command.Wait() })
	}
	anonymous := connect(t, etcd.Config{Endpoints: []string{members[0].plain}})
	addUser(t, anonymous, "root")
	must(anonymous.AuthEnable(t.Context()))
	return members, withPassword(t, members[0], "root")
}

func (m *member) forward(proxy net.Listener) {
	for from, err := proxy.Accept(); err == nil; from, err = proxy.Accept() {
		to, refused := net.Dial("tcp", m.peer)
		if refused != nil {
			from.Close()
			continue
		}
		go func() { io.Copy(from, to); from.Close() }()
		go func() { io.Copy(lockedWriter{to, &m.inbound}, from); to.Close() }()
	}
}

type lockedWriter struct {
	to   io.Writer
	lock *sync.RWMutex
}

func (w lockedWriter) Write(bytes []byte) (int, error) {
	w.lock.RLock()
	defer w.lock.RUnlock()
	return w.to.Write(bytes)
}

// Observes the attempts that the client repeats by itself.
func onInvalidToken(notify func()) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, request, reply any, to *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		err := invoke(ctx, method, request, reply, to, options...)
		if strings.HasSuffix(method, "/Put") && rpctypes.Error(err) == rpctypes.ErrInvalidAuthToken {
			notify()
		}
		return err
	}
}

func addUser(t *testing.T, client *etcd.Client, name string) {
	must(client.UserAdd(t.Context(), name, name))
	must(client.UserGrantRole(t.Context(), name, "root"))
}

func withPassword(t *testing.T, to *member, name string, interceptors ...grpc.UnaryClientInterceptor) *etcd.Client {
	options := []grpc.DialOption{grpc.WithChainUnaryInterceptor(interceptors...)}
	return connect(t, etcd.Config{Endpoints: []string{to.plain}, Username: name, Password: name, DialOptions: options})
}

func withCertificate(t *testing.T, to *member) *etcd.Client {
	files := transport.TLSInfo{CertFile: certFile, KeyFile: keyFile, TrustedCAFile: certFile}
	return connect(t, etcd.Config{Endpoints: []string{to.secure}, TLS: must(files.ClientConfig())})
}

func connect(t *testing.T, config etcd.Config) *etcd.Client {
	config.Logger, config.DialTimeout = zap.NewNop(), 2*time.Minute
	client := must(etcd.New(config))
	t.Cleanup(func() { client.Close() })
	return client
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
