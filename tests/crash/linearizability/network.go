package main

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
)

const (
	clientPort = 2181
	etcdPort   = 2379
	adminPort  = 8080

	isolatedVariable = "QUORATE_LINEARIZABILITY_ISOLATED"
)

func host(server int) string { return fmt.Sprintf("10.28.%d.2", server) }

func address(server, port int) string { return fmt.Sprintf("%s:%d", host(server), port) }

// isolate re-executes this program as process 1 of new user, network, mount and PID namespaces.
// No packet can leave them, and the kernel kills every server when this program exits.
func isolate() error {
	if os.Getenv(isolatedVariable) != "" && os.Getpid() == 1 {
		return nil
	}
	unshare, err := exec.LookPath("unshare")
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	args := []string{"unshare", "--user", "--map-root-user", "--net", "--pid", "--fork", "--mount-proc", "--kill-child", self}
	// The servers read settings from variables and gRPC honours proxy variables, so the user's are not passed on.
	environment := []string{isolatedVariable + "=1"}
	for _, name := range []string{"PATH", "TMPDIR", "QUORATE_BIN"} {
		if value, isSet := os.LookupEnv(name); isSet {
			environment = append(environment, name+"="+value)
		}
	}
	return syscall.Exec(unshare, append(args, os.Args[1:]...), environment)
}

func shell(script string) (string, error) {
	output, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%q failed: %w: %s", script, err, strings.TrimSpace(string(output)))
	}
	return string(output), nil
}

// createNetwork gives each server a network namespace, and routes between them. Partitions filter
// forwarded packets only, so clients reach every server at all times.
func createNetwork() error {
	script := `mount -t tmpfs run /run
		ip link set lo up
		echo 1 >/proc/sys/net/ipv4/ip_forward
		nft 'add table ip faults; add chain ip faults forward { type filter hook forward priority 0; }'`
	for _, id := range allServers {
		script += fmt.Sprintf(`
			ip netns add s%[1]d
			ip link add name v%[1]d type veth peer name eth0 netns s%[1]d
			ip addr add 10.28.%[1]d.1/24 dev v%[1]d
			ip link set v%[1]d up
			nsenter --net=/run/netns/s%[1]d sh -ec 'ip link set lo up; ip addr add %[2]s/24 dev eth0
				ip link set eth0 up; ip route add default via 10.28.%[1]d.1'`, id, host(id))
	}
	_, err := shell(script)
	return err
}

// drop discards the packets from one group of servers to another that match an nft condition.
func drop(from, to []int, condition string) error {
	_, err := shell(fmt.Sprintf("nft 'add rule ip faults forward ip saddr { %s } ip daddr { %s } %s counter drop'",
		join(from, host, ","), join(to, host, ","), condition))
	return err
}

func sever(a, b []int) error {
	if err := drop(a, b, ""); err != nil {
		return err
	}
	return drop(b, a, "")
}

// hasDropped returns an error until some rule has discarded a packet.
func hasDropped() error {
	_, err := shell("nft list chain ip faults forward | grep -q 'counter packets [1-9]'")
	return err
}

func heal() error {
	_, err := shell("nft flush chain ip faults forward")
	return err
}
