// Command linearizability runs third-party ZooKeeper and etcd clients against Quorate servers
// under faults, and checks the history with Porcupine. See README.md.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	exitPass         = 0
	exitViolation    = 1
	exitUsage        = 2
	exitInconclusive = 3

	// minOperations is the number of successful reads, and of writes, that each API needs for a pass.
	minOperations = 100
	checkTimeout  = time.Minute
)

type options struct {
	binary  string
	output  string
	members string
	seed    uint64
	rounds  int
	rate    int
	timeout time.Duration
	faults  []fault
	verbose bool
}

func parseOptions() (options, error) {
	var o options
	flag.StringVar(&o.binary, "quorate", os.Getenv("QUORATE_BIN"), "path of the server binary (default $QUORATE_BIN)")
	flag.StringVar(&o.output, "output", os.TempDir(), "directory for the servers' files and the history")
	flag.StringVar(&o.members, "members", "", "change members by lines or by reconfig (default: lines for odd seeds)")
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the fault schedule and the workload")
	flag.IntVar(&o.rounds, "rounds", 1, "number of times each fault is injected")
	flag.IntVar(&o.rate, "rate", 10, "mean requests per second of each of the ten clients")
	flag.DurationVar(&o.timeout, "timeout", 5*time.Minute, "time limit for each round")
	flag.BoolVar(&o.verbose, "verbose", false, "print each fault to standard error")
	known := join(faults, func(f fault) string { return f.name }, ",")
	names := flag.String("faults", known, "comma-separated faults to inject")
	flag.Parse()

	for name := range strings.SplitSeq(*names, ",") {
		i := slices.IndexFunc(faults, func(f fault) bool { return f.name == name })
		if i < 0 {
			return o, fmt.Errorf("unknown fault %q: choose from %s", name, known)
		}
		o.faults = append(o.faults, faults[i])
	}
	if o.members == "" {
		o.members = []string{"reconfig", "lines"}[o.seed%2]
	}
	switch {
	case flag.NArg() > 0:
		return o, fmt.Errorf("unexpected argument %q: see -help", flag.Arg(0))
	case o.members != "lines" && o.members != "reconfig":
		return o, fmt.Errorf("-members must be lines or reconfig, not %q", o.members)
	case o.rounds < 1 || o.rate < 1 || o.timeout <= 0:
		return o, errors.New("-rounds, -rate and -timeout must be positive")
	}
	var err error
	if o.binary, err = exec.LookPath(o.binary); err != nil {
		return o, fmt.Errorf("cannot find the server binary, set -quorate or QUORATE_BIN: %w", err)
	}
	o.output, err = filepath.Abs(o.output)
	return o, err
}

// A report is everything that a run observed.
type report struct {
	history []operation
	// faults counts the faults that were injected and repaired.
	faults  int
	crashes []string
	// err is the reason why the schedule or the final read did not finish.
	err error
}

func run(ctx context.Context, o options, directory string, events *log.Logger) (r report) {
	c := &cluster{
		binary:      o.binary,
		directory:   directory,
		useReconfig: o.members == "reconfig",
		members:     []int{1, 2, 3},
		running:     map[int]*process{},
	}
	plan := schedule(o.seed, o.rounds, o.faults)
	start := time.Now()
	var workloads []*workload
	for _, api := range apis {
		workloads = append(workloads, newWorkload(api, start, activeKeys+4*len(plan)))
	}
	defer func() {
		c.kill(allServers...)
		r.crashes = c.crashes
		for _, w := range workloads {
			r.history = append(r.history, w.history...)
		}
	}()
	if err := setUp(ctx, c, workloads); err != nil {
		return report{err: fmt.Errorf("setup: %w", err)}
	}

	clientCtx, stopClients := context.WithCancel(ctx)
	var clients sync.WaitGroup
	streams := rand.New(rand.NewPCG(o.seed, 1))
	newStream := func() *rand.Rand { return rand.New(rand.NewPCG(streams.Uint64(), 0)) }
	for _, w := range workloads {
		for _, id := range allServers {
			rng := newStream()
			clients.Go(func() { w.run(clientCtx, id, rng, time.Second/time.Duration(o.rate)) })
		}
	}
	for _, fault := range plan {
		sleep(ctx, 2*time.Second)
		events.Printf("fault %d of %d: %s", r.faults+1, len(plan), fault.name)
		f := &injector{c, newStream(), events}
		err := fault.inject(f, ctx)
		if err == nil {
			events.Print("repair")
			err = f.repair(ctx)
		}
		if err = errors.Join(err, ctx.Err()); err != nil {
			r.err = fmt.Errorf("fault %s: %w", fault.name, err)
			break
		}
		r.faults++
	}
	stopClients()
	clients.Wait()

	// After an unfinished fault this may still reveal a lost write, but must not wait as long.
	if r.err != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, requestTimeout)
		defer cancel()
	}
	events.Print("final read")
	for _, w := range workloads {
		for _, id := range c.members {
			if err := w.finalRead(ctx, id); err != nil && r.err == nil {
				r.err = fmt.Errorf("final read: %w", err)
			}
		}
	}
	return r
}

func setUp(ctx context.Context, c *cluster, workloads []*workload) error {
	if err := createNetwork(); err != nil {
		return err
	}
	for _, id := range allServers {
		if err := c.provision(id); err != nil {
			return err
		}
	}
	if err := errors.Join(c.writeLines(c.members, c.members), c.start(c.members...)); err != nil {
		return err
	}
	if err := c.settle(ctx, c.members); err != nil {
		return err
	}
	for _, w := range workloads {
		if err := w.createKeys(ctx, c.members[0]); err != nil {
			return err
		}
	}
	return nil
}

type tally struct{ reads, writes, rejected, indeterminate int }

func count(history []operation, api string) (t tally) {
	for _, op := range history {
		switch {
		case op.API != api:
		case op.Response.Outcome == indeterminate:
			t.indeterminate++
		case op.Response.Outcome != succeeded:
			t.rejected++
		case op.Request.Kind == read:
			t.reads++
		default:
			t.writes++
		}
	}
	return t
}

// judge returns the exit code and its reason.
func judge(r report, v verdict) (int, string) {
	switch {
	case v.result == porcupine.Illegal:
		return exitViolation, "VIOLATION: the history of " + v.key + " is not linearizable"
	case len(r.crashes) > 0:
		return exitViolation, "VIOLATION: " + strings.Join(r.crashes, ", ")
	case r.err != nil:
		return exitInconclusive, "INCONCLUSIVE: " + strings.ReplaceAll(r.err.Error(), "\n", ", ")
	case v.result != porcupine.Ok:
		return exitInconclusive, "INCONCLUSIVE: Porcupine timed out on " + v.key
	case r.faults == 0:
		return exitInconclusive, "INCONCLUSIVE: no fault was injected"
	}
	for _, api := range apis {
		if t := count(r.history, api.name); min(t.reads, t.writes) < minOperations {
			return exitInconclusive, fmt.Sprintf("INCONCLUSIVE: the %s API needs %d successful reads and as many writes, raise -rounds or -rate", api.name, minOperations)
		}
	}
	return exitPass, "PASS: linearizable"
}

func saveHistory(directory string, history []operation, v verdict) error {
	file, err := os.Create(filepath.Join(directory, "history.jsonl"))
	if err != nil {
		return err
	}
	encoder := json.NewEncoder(file)
	for _, op := range history {
		if err = encoder.Encode(op); err != nil {
			break
		}
	}
	if v.result != porcupine.Ok {
		err = errors.Join(err, porcupine.VisualizePath(model, v.info, filepath.Join(directory, "history.html")))
	}
	return errors.Join(err, file.Close())
}

func execute() (int, error) {
	o, err := parseOptions()
	if err != nil {
		return exitUsage, err
	}
	if err := isolate(); err != nil {
		return exitUsage, fmt.Errorf("cannot create namespaces, which requires Linux and unshare: %w", err)
	}
	if err := os.MkdirAll(o.output, 0o755); err != nil {
		return exitUsage, err
	}
	directory, err := os.MkdirTemp(o.output, fmt.Sprintf("linearizability-%d-", o.seed))
	if err != nil {
		return exitUsage, err
	}
	file, err := os.Create(filepath.Join(directory, "faults.log"))
	if err != nil {
		return exitUsage, err
	}
	defer file.Close()
	events := log.New(file, "", log.Ltime|log.Lmicroseconds|log.LUTC)
	if o.verbose {
		events.SetOutput(io.MultiWriter(file, os.Stderr))
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, time.Duration(o.rounds)*o.timeout)
	defer cancel()
	start := time.Now()
	events.Print("start")
	r := run(ctx, o, directory, events)
	v := check(r.history, checkTimeout)

	code, result := judge(r, v)
	result += fmt.Sprintf("; seed %d, members by %s, %d faults in %s", o.seed, o.members, r.faults, time.Since(start).Round(time.Second))
	for _, api := range apis {
		t := count(r.history, api.name)
		result += fmt.Sprintf("; %s: %d reads, %d writes, %d rejected, %d indeterminate", api.name, t.reads, t.writes, t.rejected, t.indeterminate)
	}
	if code == exitPass {
		fmt.Println(result)
		return code, os.RemoveAll(directory)
	}
	fmt.Printf("%s; files kept in %s\n", result, directory)
	return code, saveHistory(directory, r.history, v)
}

func main() {
	code, err := execute()
	if err != nil {
		fmt.Fprintln(os.Stderr, "linearizability:", err)
	}
	os.Exit(code)
}
