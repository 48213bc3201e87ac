// The Go driver's jobs: acquisitions and periods, on any path. sdk/README.md describes them.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/go-zookeeper/zk"
	quorate "quorate/sdk/go"
)

func runJob(conn *zk.Conn, job, path string, number int) {
	jobs := map[string]func(*zk.Conn, string, int) (string, error){"take": take, "cycle": cycle, "crowd": crowd, "period": period}
	if values, err := jobs[job](conn, path, number); err != nil {
		fmt.Printf("job %s failed %q\n", job, err)
	} else {
		fmt.Println("job", job, "ok", values)
	}
}

// locked returns a function that runs action under the lock. The plain lock has no wait limit.
func locked(conn *zk.Conn, path string, waitMs int, action func()) func() error {
	if has("plain") {
		lock := zk.NewLock(conn, path, zk.WorldACL(zk.PermAll))
		return func() error {
			if err := lock.Lock(); err != nil {
				return err
			}
			action()
			return lock.Unlock()
		}
	}
	lock := quorate.NewLock(conn, path)
	work := func(context.Context, int64) error { action(); return nil }
	return func() error {
		if waitMs < 0 {
			return lock.Run(context.Background(), work)
		}
		return lock.TryRun(context.Background(), time.Duration(waitMs)*time.Millisecond, work)
	}
}

func take(conn *zk.Conn, path string, waitMs int) (string, error) {
	return "", locked(conn, path, waitMs, func() {})()
}

func period(conn *zk.Conn, path string, seconds int) (string, error) {
	job := quorate.NewPeriodicJob(conn, path, quorate.WithIdentity(identity))
	ran, err := job.RunOnce(context.Background(), time.Duration(seconds)*time.Second, func(_ context.Context, run quorate.JobRun) error {
		file := must(os.OpenFile(witness+".periods", os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644))
		_, err := fmt.Fprintln(file, identity, run.Period)
		return errors.Join(err, file.Close())
	})
	if ran {
		return "ran", err
	}
	return "skipped", err
}

func cycle(conn *zk.Conn, path string, durationMs int) (string, error) {
	var waits []time.Duration
	begun := time.Now()
	run := locked(conn, path, -1, func() { waits = append(waits, time.Since(begun)) })
	for end := begun.Add(time.Duration(durationMs) * time.Millisecond); begun.Before(end); begun = time.Now() {
		if err := run(); err != nil {
			return "", err
		}
	}
	slices.Sort(waits)
	return fmt.Sprint(len(waits), waits[len(waits)/2].Microseconds()), nil
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	must(0, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func crowd(conn *zk.Conn, path string, count int) (string, error) {
	begun, cpu, results := time.Now(), cpuTime(), make(chan error)
	for range count {
		go func() { results <- locked(conn, path, -1, func() {})() }()
	}
	var first error
	for range count {
		first = cmp.Or(first, <-results)
	}
	return fmt.Sprint(time.Since(begun).Microseconds(), (cpuTime() - cpu).Microseconds()), first
}
