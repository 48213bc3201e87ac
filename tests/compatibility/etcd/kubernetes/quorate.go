// Package testserver stands in for the package of this name in Kubernetes' API server, and starts Quorate.
package testserver

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

type server struct {
	endpoint string
	process  *exec.Cmd
}

func freePort(t testing.TB) int {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer listener.Close()
	return listener.Addr().(*net.TCPAddr).Port
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// start returns when all of an ensemble serve. They end with the test.
func start(t testing.TB, count int, settings string) []server {
	for id := 1; count > 1 && id <= count; id++ {
		settings += fmt.Sprintf("server.%d=127.0.0.1:%d:%d\n", id, freePort(t), freePort(t))
	}
	var servers []server
	for id := 1; id <= count; id++ {
		folder, port := t.TempDir(), freePort(t)
		text := fmt.Sprintf("dataDir=%s\nclientPortAddress=127.0.0.1\netcdPort=%d\nquorate.serverId=%d\n"+
			"initLimit=10\nsyncLimit=5\nadmin.enableServer=false\npreAllocSize=8192\n%s", folder, port, id, settings)
		file := filepath.Join(t.TempDir(), "zoo.cfg")
		must(t, os.WriteFile(file, []byte(text), 0o600))
		process := exec.Command(os.Getenv("QUORATE_BIN"), "serve", file, "--client-port=0", "--stop-with-stdin")
		process.Env = []string{"PATH=" + os.Getenv("PATH")}
		_, err := process.StdinPipe()
		must(t, err)
		must(t, process.Start())
		t.Cleanup(func() {
			_ = process.Process.Kill()
			_ = process.Wait()
		})
		servers = append(servers, server{fmt.Sprintf("http://127.0.0.1:%d", port), process})
	}
	for _, server := range servers {
		for since := time.Now(); !isHealthy(server); time.Sleep(10 * time.Millisecond) {
			if time.Since(since) > time.Minute {
				t.Fatalf("%s does not serve", server.endpoint)
			}
		}
	}
	return servers
}

func isHealthy(server server) bool {
	response, err := http.Get(server.endpoint + "/health")
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK
}

func connect(t testing.TB, servers []server) *kubernetes.Client {
	config := clientv3.Config{DialTimeout: time.Minute, Logger: zap.NewNop(), MaxCallSendMsgSize: 16 << 20}
	for _, server := range servers {
		config.Endpoints = append(config.Endpoints, server.endpoint)
	}
	client, err := kubernetes.New(config)
	must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// T is the type by which the tests of the storage pass themselves.
type T = testing.TB

// RunEtcd is what those tests call. Of the settings that they change, only the progress interval matters.
func RunEtcd(t T, changes ...func(*embed.Config)) *kubernetes.Client {
	config := &embed.Config{WatchProgressNotifyInterval: 10 * time.Minute}
	for _, change := range changes {
		change(config)
	}
	interval := fmt.Sprintf("etcd.progressIntervalMs=%d\n", config.WatchProgressNotifyInterval.Milliseconds())
	client := connect(t, start(t, 1, interval))
	// The tests count calls by these.
	recorder := storagetesting.NewKubernetesRecorder(client.Kubernetes)
	client.KV, client.Kubernetes = storagetesting.NewKVRecorder(client.KV, recorder), recorder
	return client
}
