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
const century = 36500 * 24 * time.Hour

func succeed(context.Context, JobRun) error { return nil }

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

func TestAnIntervalSkipsTheNextPeriodAndRefusesALaterOne(t *testing.T) {
	conn := start(t)
	for name, want := range map[string]error{"2069-12-07": nil, "2069-12-08": ErrIncompatiblePath} {
		create(t, conn, "/"+name, `{"recipe":"periodic-job","period":"`+name+`","state":"done","zone":"UTC0"}`, zk.FlagPersistent)
		_, err := NewPeriodicJob(conn, "/"+name).RunOnce(background, century, nil)
		check(t, err, want)
		if want != nil {
			checkMessage(t, err, "interval has changed")
		}
	}
}

func TestAJobRecordsHowItsWorkEnded(t *testing.T) {
	conn := start(t)
	job := NewPeriodicJob(conn, "/job")
	create(t, conn, "/job", `{"recipe":"periodic-job","unknown":[1]}`, zk.FlagPersistent)
	ctx, cancel := context.WithCancel(background)
	_, err := job.RunOnceFor(ctx, "1", func(context.Context, JobRun) error { cancel(); return io.EOF })
	check(t, err, io.EOF)
	checkStatus(t, job, JobStopped, 0)
	func() {
		defer func() { _ = recover() }()
		_, _ = job.RunOnceFor(background, "1", func(context.Context, JobRun) error { panic("broken") })
	}()
	checkStatus(t, job, JobFailed, 1)
	_, err = job.RunOnceFor(background, "1", func(context.Context, JobRun) error {
		names, _, _ := conn.Children("/job/lock")
		return conn.Delete("/job/lock/"+slices.DeleteFunc(names, isCompanion)[0], -1)
	})
	check(t, err, ErrLost)
	checkStatus(t, job, JobRunning, 2)
	if data, _, _ := conn.Get("/job"); !strings.Contains(string(data), `"unknown":[1]`) {
		t.Errorf("got %s", data)
	}
}

func TestAJobLeavesWhatItCannotReadUntouched(t *testing.T) {
	conn := start(t)
	for path, data := range map[string]string{
		"/lock":    `{"recipe":"lock"}`,
		"/text":    "text",
		"/damaged": `{"recipe":"periodic-job","period":"1","state":"new"}`,
		"/zone":    `{"recipe":"periodic-job","period":"1","state":"done","zone":"JST-9"}`,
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

func TestWorkThatFinishesAfterItsLeaseIsDoneIfItsZnodeSurvives(t *testing.T) {
	t.Parallel()
	ensemble := quoratetest.Config{Servers: 1}.Start(t)
	link, other := ensemble.Link(), connect(t, ensemble.Servers)
	job := NewPeriodicJob(mustConnect(t, WithServers(link.Servers...), WithSessionTimeout(4*time.Second)), "/job", WithExitOnOverrun(false))
	children := func() []string { names, _, _ := other.Children("/job/lock"); return names }
	_, err := job.RunOnceFor(background, "1", func(context.Context, JobRun) error {
		link.Cut()
		defer link.Heal()
		// A persistent znode stands for a session that the servers keep through their own outage.
		holder := "/job/lock/" + slices.DeleteFunc(children(), isCompanion)[0]
		_, err := other.Multi(&zk.DeleteRequest{Path: holder, Version: -1}, &zk.CreateRequest{Path: holder, Acl: zk.WorldACL(zk.PermAll)})
		eventually(func() bool { return !slices.ContainsFunc(children(), isCompanion) })
		return err
	})
	check(t, err, nil)
	checkStatus(t, job, JobDone, 1)
	eventually(func() bool { return len(children()) == 0 })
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
