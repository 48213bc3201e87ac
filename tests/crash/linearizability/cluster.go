package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// settleTimeout limits each wait for the ensemble to recover.
	settleTimeout = 60 * time.Second
	// exitConfiguration and exitDataDirectory are the codes with which a server refuses to start.
	exitConfiguration = 2
	exitDataDirectory = 3
)

var allServers = []int{1, 2, 3, 4, 5}

type process struct {
	cmd      *exec.Cmd
	stopping atomic.Bool
	exited   chan struct{}
}

// A cluster is five machines, of which three or five are members of the ensemble.
type cluster struct {
	binary      string
	directory   string
	useReconfig bool
	members     []int
	running     map[int]*process
	// ballast is the number of bytes written only to lengthen the log.
	ballast int

	mu      sync.Mutex
	crashes []string
}

func (c *cluster) path(id int, name string) string {
	return filepath.Join(c.directory, fmt.Sprintf("server-%d", id), name)
}

func line(id int) string { return fmt.Sprintf("server.%d=%s:2888:3888;%d", id, host(id), clientPort) }

// provision replaces a stopped server with a new machine. Only its log is kept.
func (c *cluster) provision(id int) error {
	config := strings.Join([]string{
		"dataDir=" + c.path(id, "data"),
		"dynamicConfigFile=" + c.path(id, "conf/lines"),
		fmt.Sprint("clientPort=", clientPort),
		fmt.Sprint("etcdPort=", etcdPort),
		fmt.Sprint("admin.serverPort=", adminPort),
		fmt.Sprint("reconfigEnabled=", c.useReconfig),
		"admin.serverAddress=0.0.0.0",
		"4lw.commands.whitelist=mntr",
		"tickTime=2000", "initLimit=10", "syncLimit=5", "standaloneEnabled=false", "skipACL=yes", "",
	}, "\n")
	return errors.Join(
		c.wipe(id),
		os.RemoveAll(c.path(id, "conf")),
		os.MkdirAll(c.path(id, "conf"), 0o755),
		os.WriteFile(c.path(id, "conf/zoo.cfg"), []byte(config), 0o644),
	)
}

// wipe empties the data directory of a stopped server.
func (c *cluster) wipe(id int) error {
	return errors.Join(
		os.RemoveAll(c.path(id, "data")),
		os.MkdirAll(c.path(id, "data"), 0o700),
		os.WriteFile(c.path(id, "data/myid"), []byte(strconv.Itoa(id)), 0o644),
	)
}

// writeLines atomically gives each of the servers the server.N lines of members.
func (c *cluster) writeLines(servers, members []int) error {
	for _, id := range servers {
		path := c.path(id, "conf/lines")
		if err := os.WriteFile(path+".new", []byte(join(members, line, "\n")+"\n"), 0o644); err != nil {
			return err
		}
		if err := os.Rename(path+".new", path); err != nil {
			return err
		}
	}
	return nil
}

// start starts those of the servers that are not running.
func (c *cluster) start(servers ...int) error {
	for _, id := range servers {
		if c.running[id] != nil {
			continue
		}
		output, err := os.OpenFile(c.path(id, "log"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
		if err != nil {
			return err
		}
		cmd := exec.Command("nsenter", fmt.Sprintf("--net=/run/netns/s%d", id), c.binary, "serve", c.path(id, "conf/zoo.cfg"))
		cmd.Stdout, cmd.Stderr = output, output
		if err := errors.Join(cmd.Start(), output.Close()); err != nil {
			return err
		}
		p := &process{cmd: cmd, exited: make(chan struct{})}
		c.running[id] = p
		go c.watch(id, p, slices.Contains(c.members, id))
	}
	return nil
}

// watch records an exit that no fault caused. A removed server may refuse to start.
func (c *cluster) watch(id int, p *process, isMember bool) {
	defer close(p.exited)
	err := p.cmd.Wait()
	code := p.cmd.ProcessState.ExitCode()
	if p.stopping.Load() || !isMember && (code == exitConfiguration || code == exitDataDirectory) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.crashes = append(c.crashes, fmt.Sprintf("server %d exited unexpectedly (%v)", id, err))
}

// signal ignores errors: they mean that the process has exited, which watch records.
func (c *cluster) signal(signal syscall.Signal, servers ...int) {
	for _, id := range servers {
		if p := c.running[id]; p != nil {
			_ = p.cmd.Process.Signal(signal)
		}
	}
}

func (c *cluster) kill(servers ...int) {
	for _, id := range servers {
		if p := c.running[id]; p != nil {
			p.stopping.Store(true)
		}
	}
	c.signal(syscall.SIGKILL, servers...)
	for _, id := range servers {
		if p := c.running[id]; p != nil {
			<-p.exited
			delete(c.running, id)
		}
	}
}

// reports returns true if a server's response to mntr has this value for the key.
func reports(id int, key string, value any) bool {
	conn, err := net.DialTimeout("tcp", address(id, clientPort), time.Second)
	if err != nil {
		return false
	}
	defer conn.Close()
	if conn.SetDeadline(time.Now().Add(time.Second)) != nil {
		return false
	}
	if _, err := io.WriteString(conn, "mntr"); err != nil {
		return false
	}
	status, _ := io.ReadAll(conn)
	return strings.Contains(string(status), fmt.Sprintf("%s\t%v\n", key, value))
}

func (c *cluster) leader(ctx context.Context) (leader int, err error) {
	err = retry(ctx, settleTimeout, func() error {
		for _, leader = range allServers {
			if c.running[leader] != nil && reports(leader, "zk_server_state", "leader") {
				return nil
			}
		}
		return errors.New("no server is the leader")
	})
	return leader, err
}

func checkVoting(id int) error {
	probe := http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	reply, err := probe.Get("http://" + address(id, adminPort) + "/readyz?voting")
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	if reply.StatusCode != http.StatusOK {
		reason, _ := io.ReadAll(reply.Body)
		return fmt.Errorf("server %d does not vote: %s", id, strings.Join(strings.Fields(string(reason)), " "))
	}
	return nil
}

// send performs one request that is not part of the history.
func send(id int, in request) (response, error) {
	c, err := connectZooKeeper(id)
	if err != nil {
		return response{}, err
	}
	defer c.close()
	return c.do(in)
}

var participant = regexp.MustCompile(`(?m)^server\.(\d+)=.*:participant`)

// checkMembers returns an error unless /zookeeper/config on a server lists exactly the members.
func (c *cluster) checkMembers(id int) error {
	config, err := send(id, request{Kind: read, Key: "/zookeeper/config"})
	if err != nil {
		return fmt.Errorf("cannot read /zookeeper/config from server %d: %w", id, err)
	}
	var listed []int
	for _, match := range participant.FindAllStringSubmatch(config.State.Value, -1) {
		member, _ := strconv.Atoi(match[1])
		listed = append(listed, member)
	}
	if !slices.Equal(sorted(listed), c.members) {
		return fmt.Errorf("server %d lists the participants %v instead of %v", id, listed, c.members)
	}
	return nil
}

// settle waits until each of the servers votes and lists the intended members, and until the
// leader counts no other voters. Only then is it safe to wipe a disk.
func (c *cluster) settle(ctx context.Context, servers []int) error {
	return retry(ctx, settleTimeout, func() error {
		for _, id := range servers {
			if err := c.checkMembers(id); err != nil {
				return err
			}
			if err := checkVoting(id); err != nil {
				return err
			}
		}
		for _, id := range servers {
			if reports(id, "zk_server_state", "leader") && reports(id, "zk_quorum_size", len(c.members)) {
				return nil
			}
		}
		return fmt.Errorf("none of the servers %v leads %d voters", servers, len(c.members))
	})
}

// reconfig requests the intended members through one server.
func (c *cluster) reconfig(id int) error {
	client, err := connectZooKeeper(id)
	if err != nil {
		return err
	}
	defer client.close()
	defer client.limit().Stop()
	if _, err := client.conn.Reconfig([]string{join(c.members, line, ",")}, -1); err != nil {
		return fmt.Errorf("reconfig through server %d: %w", id, err)
	}
	return nil
}

// addBallast lengthens the log by at least size bytes.
func (c *cluster) addBallast(ctx context.Context, size int) error {
	const key, chunk = "/ballast", 500_000
	value := string(randomBytes(chunk))
	goal := c.ballast + size
	return retry(ctx, settleTimeout, func() error {
		client, err := connectZooKeeper(c.members[0])
		if err != nil {
			return err
		}
		defer client.close()
		if err := client.create(key); err != nil {
			return err
		}
		for ; c.ballast < goal; c.ballast += chunk {
			if _, err := client.do(request{Kind: write, Key: key, Value: value}); err != nil {
				return err
			}
		}
		return nil
	})
}
