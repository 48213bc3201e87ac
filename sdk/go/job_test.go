package quorate

// Periodic jobs against a server. The vectors test their decisions.

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/quoratetest"
)

// No test crosses the end of this interval.
const century = 36500 * day

const day = 24 * time.Hour

func succeed(context.Context, JobRun) error { return nil }

// at sets the host's clock, which continues from there.
func at(text string) Option {
	start, _ := time.Parse(time.RFC3339, text)
	return skewed(time.Until(start))
}

func skewed(by time.Duration) Option {
	return func(t *target) { t.wallClock = func() time.Time { return time.Now().Add(by) } }
}

// A ledger has the periods that its work was called for.
type ledger []string

func (l *ledger) work(failing ...string) JobWork {
	return func(_ context.Context, run JobRun) error {
		if *l = append(*l, run.Period); slices.Contains(failing, run.Period) {
			return io.EOF
		}
		return nil
	}
}

// expect checks the periods since its last call.
func (l *ledger) expect(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(*l, want) {
		t.Fatalf("ran %q, want %q", *l, want)
	}
	*l = nil
}

func errorOf(_ bool, err error) error { return err }

// holderOf returns the znode of the only contender of /job.
func holderOf(conn *zk.Conn) string {
	names, _, _ := conn.Children("/job/lock")
	return "/job/lock/" + slices.DeleteFunc(names, isCompanion)[0]
}

func breakLock(ctx context.Context, conn *zk.Conn) error {
	if err := conn.Delete(holderOf(conn), -1); err != nil {
		return err
	}
	return untilStopped(ctx)
}

func checkStatus(t *testing.T, job *PeriodicJob, state JobState, attempt int) *JobStatus {
	t.Helper()
	status, err := job.Status(background)
	if err != nil || status == nil || status.State != state || status.Attempt != attempt {
		t.Fatalf("got %+v, %v, want attempt %d to be %s", status, err, attempt, state)
	}
	return status
}

func TestOneCallerRunsAPeriodAndAnotherRetriesItsFailure(t *testing.T) {
	job := NewPeriodicJob(start(t), "/jobs/report")
	if status, err := job.Status(background); status != nil || err != nil {
		t.Errorf("got %v, %v", status, err)
	}
	var outcomes [4]<-chan error
	var runs atomic.Int64
	for at := range outcomes {
		outcomes[at] = spawn(func() error {
			ran, err := job.RunOnce(background, century, func(_ context.Context, run JobRun) error { return []error{io.EOF, nil}[run.Attempt-1] })
			if ran {
				runs.Add(1)
			}
			return err
		})
	}
	errs := []error{<-outcomes[0], <-outcomes[1], <-outcomes[2], <-outcomes[3]}
	if errs = slices.DeleteFunc(errs, func(it error) bool { return it == nil }); !slices.Equal(errs, []error{io.EOF}) || runs.Load() != 2 {
		t.Errorf("got %v from %d runs", errs, runs.Load())
	}
	if status := checkStatus(t, job, JobDone, 2); status.LastDone.Period != "1970-01-01" || status.Error != "" {
		t.Errorf("got %+v", status)
	}
}

func TestAJobRecordsHowItsWorkEnded(t *testing.T) {
	conn := start(t)
	job := NewPeriodicJob(conn, "/job")
	create(t, conn, "/job", `{"recipe":"periodic-job"}`, zk.FlagPersistent)
	ctx, cancel := context.WithCancel(background)
	_, err := job.RunOnceFor(ctx, "1", func(context.Context, JobRun) error { cancel(); return io.EOF })
	check(t, err, io.EOF)
	checkStatus(t, job, JobStopped, 0)
	func() {
		defer func() { _ = recover() }()
		_, _ = job.RunOnceFor(background, "1", func(context.Context, JobRun) error { panic("broken") })
	}()
	// A panic usually ends the process, so it counts as a crash.
	checkStatus(t, job, JobRunning, 1)
	_, err = job.RunOnceFor(background, "2", func(ctx context.Context, _ JobRun) error { return breakLock(ctx, conn) })
	check(t, err, ErrLost)
	checkStatus(t, job, JobRunning, 1)
	// Finished work counts even without the lock.
	_, err = job.RunOnceFor(background, "2", func(ctx context.Context, _ JobRun) error { _ = breakLock(ctx, conn); return nil })
	check(t, err, nil)
	checkStatus(t, job, JobDone, 2)
}

func TestAShutdownWaitsForTheNewSessionThatRecordsFinishedWork(t *testing.T) {
	t.Parallel()
	ensemble := quoratetest.Config{Servers: 1}.Start(t)
	link := ensemble.Link()
	conn := mustConnect(t, WithServers(link.Servers...))
	job := NewPeriodicJob(conn, "/job")
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	_, err := job.RunOnceFor(ctx, "1", func(ctx context.Context, _ JobRun) error {
		ensemble.Expire(conn.SessionID())
		<-ctx.Done()
		link.Freeze()
		time.AfterFunc(300*time.Millisecond, link.Heal)
		cancel()
		return nil
	})
	check(t, err, nil)
	checkStatus(t, job, JobDone, 1)
}

func TestAJobLeavesWhatItCannotReadUntouched(t *testing.T) {
	conn := start(t)
	for path, data := range map[string]string{
		"/lock":    `{"recipe":"lock"}`,
		"/text":    "text",
		"/damaged": `{"recipe":"periodic-job","period":"1","state":"new"}`,
		"/zone":    `{"recipe":"periodic-job","period":"1","state":"done","zone":"Mars/Olympus"}`,
	} {
		create(t, conn, path, data, zk.FlagPersistent)
		check(t, NewPeriodicJob(conn, path).Run(background, century, nil), ErrIncompatiblePath)
		if names, _, _ := conn.Children(path); len(names) > 0 {
			t.Errorf("%s has %v", path, names)
		}
	}
	checkMessage(t, NewPeriodicJob(conn, "/job").Run(background, time.Millisecond, nil), "whole seconds")
	checkMessage(t, NewPeriodicJob(conn, "/job", WithOffset(time.Hour)).Run(background, time.Hour, nil), "offset")
	checkMessage(t, NewPeriodicJob(conn, "/job", WithRetryAfter(-1)).Run(background, time.Hour, nil), "negative")
	checkMessage(t, NewPeriodicJob(conn, "/job", WithZone("UTC")).Run(background, time.Hour, nil), "WithZone")
	checkMessage(t, NewPeriodicJob(conn, "/job").RunMonthly(background, 0, nil), "months")
	checkMessage(t, errorOf(NewPeriodicJob(conn, "/job").RunOnceFor(background, strings.Repeat("x", 257), nil)), "256")
	check(t, NewPeriodicJob(conn, "/job", WithZone("Mars/Olympus")).Run(background, day, nil), ErrIncompatiblePath)
	if exists, _, _ := conn.Exists("/job"); exists {
		t.Error("a refused job was created")
	}
	create(t, conn, "/newer", "", zk.FlagPersistent)
	create(t, conn, "/newer/periods", `{"version":2}`, zk.FlagPersistent)
	check(t, NewPeriodicJob(conn, "/newer").Run(background, day, nil), ErrIncompatiblePath)
	check(t, zk.NewLock(conn, "/plain", zk.WorldACL(zk.PermAll)).Lock(), nil)
	check(t, NewPeriodicJob(conn, "/plain").Run(background, day, nil), ErrIncompatiblePath)
	check(t, NewPeriodicJob(conn, "/").Run(background, century, nil), zk.ErrInvalidPath)
}

func TestALoopFinishesAFailedPeriodBeforeTheNext(t *testing.T) {
	job := NewPeriodicJob(start(t), "/job", WithRetryAfter(1100*time.Millisecond))
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	var runs []JobRun
	var times []time.Time
	check(t, job.Run(ctx, time.Second, func(_ context.Context, run JobRun) error {
		if runs, times = append(runs, run), append(times, time.Now()); len(runs) == 4 {
			cancel()
		}
		return []error{io.EOF, nil, nil, nil}[len(runs)-1]
	}), nil)
	if runs[1].Period != runs[0].Period || runs[1].Attempt != 2 || runs[2].Period <= runs[1].Period || runs[3].Period <= runs[2].Period ||
		times[1].Sub(times[0]) < time.Second || times[1].Sub(times[0]) > retryDelay-time.Second {
		t.Errorf("got %v at %v", runs, times)
	}
	checkStatus(t, job, JobDone, 1)
}

func TestAJobIsSharedWithTheCLI(t *testing.T) {
	t.Parallel()
	servers := quoratetest.Config{Servers: 1}.Start(t).Servers
	conn := connect(t, servers)
	job, arguments := NewPeriodicJob(conn, "/go"), []string{"lock", "--server", servers[0], "--every", "36500d"}
	_, err := job.RunOnce(background, century, succeed)
	check(t, err, nil)
	mustQuorate(t, append(arguments, "/go", "--", "false")...)
	mustQuorate(t, append(arguments, "/cli", "--", "true")...)
	if ran, err := NewPeriodicJob(conn, "/cli").RunOnce(background, century, succeed); ran || err != nil {
		t.Errorf("got %v, %v", ran, err)
	}
}

func TestAResultIsRecordedAfterAnOutageThatItsSessionSurvives(t *testing.T) {
	t.Parallel()
	link := quoratetest.Config{Servers: 1}.Start(t).Link()
	job := NewPeriodicJob(mustConnect(t, WithServers(link.Servers...)), "/job")
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	ran, err := job.RunOnce(dueContext{ctx}, century, func(context.Context, JobRun) error { link.Cut(); cancel(); return nil })
	if !ran || !errors.Is(err, ErrUnavailable) {
		t.Errorf("got %v, %v", ran, err)
	}
	again := spawn(func() error {
		_, err := job.RunOnce(background, century, func(context.Context, JobRun) error { return errors.New("repeated") })
		return err
	})
	link.Heal()
	check(t, <-again, nil)
	checkStatus(t, job, JobDone, 1)
}

func TestANewSessionRecordsFinishedWorkUnlessAnotherAttemptHasBegun(t *testing.T) {
	t.Parallel()
	ensemble := quoratetest.Config{Servers: 1}.Start(t)
	conn, other := mustConnect(t, WithServers(ensemble.Servers...)), NewPeriodicJob(connect(t, ensemble.Servers), "/job")
	job := NewPeriodicJob(conn, "/job")
	check(t, errorOf(job.RunOnceFor(background, "1", func(ctx context.Context, _ JobRun) error {
		ensemble.Expire(conn.SessionID())
		<-ctx.Done()
		return nil
	})), nil)
	checkStatus(t, job, JobDone, 1)
	check(t, errorOf(job.RunOnceFor(background, "2", func(context.Context, JobRun) error {
		ensemble.Expire(conn.SessionID())
		check(t, <-spawn(func() error { return errorOf(other.RunOnceFor(background, "2", new(ledger).work("2"))) }), io.EOF)
		return nil
	})), ErrLost)
	checkStatus(t, job, JobFailed, 2)
}

// connectLosing loses the response to the first request that contains the armed text, after calling onLoss.
func connectLosing(t *testing.T, onLoss func()) (_ *zk.Conn, arm func(text string)) {
	var armed atomic.Pointer[string]
	var isSent atomic.Bool
	return connectHooked(t, hookedSocket{
		onWrite: func(data []byte) {
			if text := armed.Load(); text != nil && strings.Contains(string(data), *text) {
				armed.Store(nil)
				isSent.Store(true)
			}
		},
		onRead: func([]byte) error {
			if !isSent.Swap(false) {
				return nil
			}
			onLoss()
			return io.EOF
		},
	}), func(text string) { armed.Store(&text) }
}

func TestALostResponseRepeatsNoAttemptAndHidesNoMissedPeriod(t *testing.T) {
	conn, arm := connectLosing(t, func() {})
	days, host := recent(conn, 3)
	lines, logger := captureLog()
	var ran ledger
	arm(`"state":"done"`)
	check(t, errorOf(host(0).RunOnce(background, day, ran.work())), nil)
	arm(`"state":"running"`)
	check(t, errorOf(host(2, logger).RunOnce(background, day, ran.work())), nil)
	ran.expect(t, days[0], days[2])
	checkStatus(t, host(2), JobDone, 1)
	checkMessage(t, errors.New(<-lines), days[1])
}

func TestAShutdownBeforeTheWorkStartsCostsNoAttempt(t *testing.T) {
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	conn, arm := connectLosing(t, cancel)
	job := NewPeriodicJob(conn, "/job")
	arm(`"state":"running"`)
	check(t, errorOf(job.RunOnce(ctx, century, nil)), context.Canceled)
	check(t, errorOf(job.RunOnce(background, century, succeed)), nil)
	checkStatus(t, job, JobDone, 1)
}

func TestAJobReportsAnOutageAfterItsInterval(t *testing.T) {
	t.Parallel()
	link := quoratetest.Config{Servers: 1}.Start(t).Link()
	job := NewPeriodicJob(mustConnect(t, WithServers(link.Servers...), WithSessionTimeout(4*time.Second)), "/job")
	link.Freeze()
	status := spawn(func() error { _, err := job.Status(background); return err })
	_, err := job.RunOnce(background, time.Second, nil)
	checkUnavailable(t, err)
	checkUnavailable(t, <-status)
}
