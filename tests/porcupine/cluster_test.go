// Three processes on loopback.

package histories

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
	"uuid"
)

const (
	nodeCount = 3
	// patience limits each wait. It is long, because test machines are often busy.
	patience = 60 * time.Second
)

type node struct {
	client, admin, peer, metrics string
	process                      *exec.Cmd
}

type cluster struct {
	t             *testing.T
	program, home string
	nodes         [nodeCount]node
}

const configuration = `node = { id = %d, data_dir = 'data-%[1]d' }
cluster = { id = '%s', initial_members = [%s] }
listen = { client = '%s', admin = '%s', peer = '%s', metrics = '%s' }
limits = { memory_budget_mib = 256 }
disk = { ballast_mib = 0 }
`

// startCluster returns a cluster that has the workloads' collections. It ends with the test.
func startCluster(t *testing.T) *cluster {
	c := &cluster{t: t, program: os.Getenv("HOLDFAST_BIN"), home: t.TempDir()}
	if !filepath.IsAbs(c.program) {
		t.Fatal("set HOLDFAST_BIN to the program's absolute path, or run `cargo xtask test porcupine`")
	}
	t.Cleanup(c.end)
	var members []string
	free := c.freeAddresses(4 * nodeCount)
	for i := range c.nodes {
		n := node{client: free[4*i], admin: free[4*i+1], peer: free[4*i+2], metrics: free[4*i+3]}
		c.nodes[i] = n
		members = append(members,
			fmt.Sprintf("{ id = %d, client = '%s', admin = '%s', peer = '%s' }", i+1, n.client, n.admin, n.peer))
	}
	id := uuid.New()
	for i, n := range c.nodes {
		text := fmt.Appendf(nil, configuration, i+1, id, strings.Join(members, ", "), n.client, n.admin, n.peer, n.metrics)
		c.must(os.WriteFile(c.file(i, "toml"), text, 0o600))
		c.start(i)
	}
	c.command("collection", "set", plainCollection)
	c.command("collection", "set", realmCollection, "--owner", "realm", "--default-ttl", "1h")
	c.command("collection", "set", keyedCollection, "--unique-keys", "true")
	c.command("collection", "set", sessionCollection, "--sessions", "--default-ttl", "1h")
	return c
}

// freeAddresses stays below the ports of outgoing connections, which could take a dead node's port.
func (c *cluster) freeAddresses(count int) (free []string) {
	for port := 20_000 + rand.IntN(10_000); port < 32_000; port++ {
		if listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port)); err == nil {
			c.must(listener.Close())
			if free = append(free, listener.Addr().String()); len(free) == count {
				return free
			}
		}
	}
	c.t.Fatal("there are too few free ports")
	return nil
}

func (c *cluster) file(node int, extension string) string {
	return filepath.Join(c.home, fmt.Sprintf("node-%d.%s", node+1, extension))
}

func (c *cluster) holdfast(arguments ...string) *exec.Cmd {
	command := exec.Command(c.program, arguments...)
	// The user's variables and files could name another cluster.
	command.Dir, command.Env = c.home, []string{"HOME=" + c.home}
	// A test that panics or exceeds its time does not clean up.
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return command
}

func (c *cluster) command(arguments ...string) {
	leader, _ := c.leader()
	command, n := c.holdfast(arguments...), c.nodes[leader]
	command.Env = append(command.Env, "HOLDFAST_ENDPOINTS="+n.client, "HOLDFAST_ADMIN_ENDPOINTS="+n.admin)
	if output, err := command.CombinedOutput(); err != nil {
		c.t.Fatalf("%v: %v\n%s", command, err, output)
	}
}

func (c *cluster) start(node int) {
	log, err := os.OpenFile(c.file(node, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	c.must(err)
	process := c.holdfast("serve", "--config", c.file(node, "toml"))
	process.Stdout, process.Stderr = log, log
	c.must(process.Start())
	c.nodes[node].process = process
	c.must(log.Close())
}

func (c *cluster) kill(node int) {
	process := c.nodes[node].process
	c.nodes[node].process = nil
	c.must(process.Process.Kill())
	err := process.Wait()
	if process.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		c.t.Errorf("node %d had ended by itself: %v", node+1, err)
	}
}

func (c *cluster) freeze(node int) { c.must(c.nodes[node].process.Process.Signal(syscall.SIGSTOP)) }
func (c *cluster) thaw(node int)   { c.must(c.nodes[node].process.Process.Signal(syscall.SIGCONT)) }

func (c *cluster) end() {
	for i, n := range c.nodes {
		if n.process != nil {
			c.kill(i)
		}
		if c.t.Failed() {
			log, err := os.ReadFile(c.file(i, "log"))
			c.must(err)
			c.t.Logf("the end of the log of node %d:\n%s", i+1, log[max(0, len(log)-2000):])
		}
	}
}

// leader waits for a node that leads. Of two, it returns the one with the later term.
func (c *cluster) leader() (leader int, term int64) {
	c.await("a leader", func() bool {
		for i, n := range c.nodes {
			for _, shard := range call(n.admin, "ClusterService/GetStatus", fields{}, time.Second).response.Shards {
				if shard.Role == "REPLICA_ROLE_LEADER" && shard.Term > term {
					leader, term = i, shard.Term
				}
			}
		}
		return term > 0
	})
	return leader, term
}

// prepare makes a change that belongs to no history.
func (c *cluster) prepare(method string, request fields) {
	c.mustCall(method, request.withRequestID())
}

// mustCall repeats a call until it succeeds. No history records it.
func (c *cluster) mustCall(method string, request fields) response {
	var got result
	c.await(method, func() bool {
		got = call(c.nodes[rand.IntN(nodeCount)].client, method, request, patience)
		if got.outcome == refused {
			c.t.Fatalf("%s: %s", method, got.reason)
		}
		return got.outcome == succeeded
	})
	return got.response
}

func (c *cluster) await(what string, holds func() bool) {
	c.t.Helper()
	for end := time.Now().Add(patience); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			c.t.Fatalf("waited %v in vain for %s", patience, what)
		}
	}
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}
