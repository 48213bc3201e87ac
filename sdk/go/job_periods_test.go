package quorate

// Which periods a job runs, against a server: missed and failed ones, zones, schedule changes, wrong clocks and old hosts.

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/quoratetest"
)

// recent returns the names of the last days in UTC, oldest first, and hosts whose clocks show noon of each. The servers'
// clock cannot be set, and a period that is over by it runs only if no later one has begun.
func recent(conn *zk.Conn, count int) (days []string, host func(day int, options ...Option) *PeriodicJob) {
	for ago := count; ago > 0; ago-- {
		days = append(days, time.Now().UTC().AddDate(0, 0, -ago).Format(time.DateOnly))
	}
	return days, func(day int, options ...Option) *PeriodicJob {
		return NewPeriodicJob(conn, "/job", append(options, WithZone("UTC"), at(days[day]+"T12:00:00Z"))...)
	}
}

func TestAFailedOrMissedPeriodIsLoggedAndRunsByItsName(t *testing.T) {
	days, host := recent(start(t), 4)
	lines, logger := captureLog()
	var ran ledger
	check(t, errorOf(host(0).RunOnce(background, day, ran.work(days[0]))), io.EOF)
	check(t, errorOf(host(3, logger).RunOnce(background, day, ran.work())), nil)
	ran.expect(t, days[0], days[3])
	checkMessage(t, errors.New(<-lines+<-lines), days[0], days[1], days[2])
	for _, name := range []string{days[2], days[0], days[2], days[3]} {
		check(t, errorOf(host(3).RunOnceFor(background, name, ran.work())), nil)
	}
	ran.expect(t, days[2], days[0])
	if status := checkStatus(t, host(3), JobDone, 1); status.Period != days[3] {
		t.Errorf("the latest run has moved back to %s", status.Period)
	}
}

func TestCatchingUpRunsOldestFirstAndPassesAFailure(t *testing.T) {
	days, host := recent(start(t), 5)
	var ran ledger
	check(t, errorOf(host(0).RunOnce(background, day, ran.work())), nil)
	if hasRun, err := host(4, WithCatchUp()).RunOnce(background, day, ran.work(days[2])); !hasRun || err != io.EOF {
		t.Errorf("got %v, %v", hasRun, err)
	}
	ran.expect(t, days...)
	for _, want := range []bool{true, false} {
		if hasRun, err := host(4, WithCatchUp()).RunOnce(background, day, ran.work()); hasRun != want || err != nil {
			t.Errorf("got %v, %v", hasRun, err)
		}
	}
	ran.expect(t, days[2])
}

func TestAShutdownEndsACatchUpAndALoopResumesIt(t *testing.T) {
	days, host := recent(start(t), 4)
	var ran ledger
	until := func(last string) (context.Context, time.Duration, JobWork) {
		ctx, cancel := context.WithCancel(background)
		return ctx, day, func(ctx context.Context, run JobRun) error {
			if run.Period == last {
				cancel()
			}
			return ran.work()(ctx, run)
		}
	}
	check(t, errorOf(host(0).RunOnce(background, day, ran.work())), nil)
	check(t, errorOf(host(3, WithCatchUp()).RunOnce(until(days[1]))), context.Canceled)
	ran.expect(t, days[:2]...)
	check(t, host(2, WithCatchUp()).Run(until(days[2])), nil)
	check(t, errorOf(host(3, WithCatchUp()).RunOnce(until(days[3]))), nil)
	ran.expect(t, days[2:]...)
}

func TestAJobOfTheLastReleaseContinues(t *testing.T) {
	conn := start(t)
	days, host := recent(conn, 3)
	create(t, conn, "/job", `{"recipe":"periodic-job","period":"`+days[1]+`","state":"done","attempt":1,"identity":"old","token":7,`+
		`"began":"2026-01-01T00:00:00.000Z"}`, zk.FlagPersistent)
	var ran ledger
	check(t, errorOf(host(1, WithCatchUp()).RunOnce(background, day, ran.work())), nil)
	check(t, errorOf(host(2, WithCatchUp()).RunOnce(background, day, ran.work())), nil)
	check(t, errorOf(host(2).RunOnceFor(background, days[0], ran.work())), ErrUnknownPeriod)
	ran.expect(t, days[2])
}

func TestADonePeriodCostsOneRead(t *testing.T) {
	conn, _, sent := connectTraced(t)
	job := NewPeriodicJob(conn, "/lock")
	check(t, errorOf(job.RunOnce(background, century, succeed)), nil)
	sent.reset(0, nil)
	check(t, errorOf(job.RunOnce(background, century, nil)), nil)
	if got := sent.reset(0, nil); got != "get" {
		t.Errorf("got %q", got)
	}
}

func TestTheHistoryHasTheACLOfItsJob(t *testing.T) {
	conn := start(t)
	check(t, conn.AddAuth("digest", []byte("user:password")), nil)
	for path, perms := range map[string]int32{"/job": zk.PermAll, "/masked": zk.PermAll &^ zk.PermAdmin} {
		_, err := conn.Create(path, nil, zk.FlagPersistent, zk.DigestACL(perms, "user", "password"))
		check(t, errors.Join(err, errorOf(NewPeriodicJob(conn, path).RunOnceFor(background, "1", succeed))), nil)
		acl, _, err := conn.GetACL(path)
		if got, _, _ := conn.GetACL(path + "/periods"); err != nil || !slices.Equal(got, acl) {
			t.Errorf("%s: got %v, %v", path, got, err)
		}
	}
}

func TestDaysAndMonthsFollowTheJobsZone(t *testing.T) {
	conn := start(t)
	var ran ledger
	// It is already March in Helsinki, and a host that names no zone follows the job's.
	for _, zone := range []string{"Europe/Helsinki", ""} {
		options := []Option{WithZone(zone), at("2026-02-28T22:30:00Z")}
		check(t, errorOf(NewPeriodicJob(conn, "/days", options...).RunOnce(background, day, ran.work())), nil)
		check(t, errorOf(NewPeriodicJob(conn, "/months", options...).RunOnceMonthly(background, 1, ran.work())), nil)
	}
	ran.expect(t, "2026-03-01", "2026-03")
}

func TestASchedulerMayFireASecondEarly(t *testing.T) {
	var ran ledger
	check(t, errorOf(NewPeriodicJob(start(t), "/job", at("2026-03-01T09:59:59Z")).RunOnce(background, time.Hour, ran.work())), nil)
	ran.expect(t, "2026-03-01T10:00:00Z")
}

func TestAChangedOffsetRepeatsNothingAndAShorterIntervalAppliesImmediately(t *testing.T) {
	conn, clock := start(t), at("2026-03-01T10:20:00Z")
	var ran ledger
	check(t, errorOf(NewPeriodicJob(conn, "/job", clock).RunOnce(background, time.Hour, ran.work())), nil)
	check(t, errorOf(NewPeriodicJob(conn, "/job", clock, WithOffset(5*time.Minute)).RunOnce(background, time.Hour, ran.work())), nil)
	check(t, errorOf(NewPeriodicJob(conn, "/job", clock).RunOnce(background, 10*time.Minute, ran.work())), nil)
	ran.expect(t, "2026-03-01T10:00:00Z", "2026-03-01T10:20:00Z")
}

func TestAWrongClockHarmsOnlyItsHost(t *testing.T) {
	conn := start(t)
	run := func(skew time.Duration, work JobWork) (bool, error) {
		return NewPeriodicJob(conn, "/job", skewed(skew)).RunOnce(background, time.Minute, work)
	}
	for _, skew := range []time.Duration{10 * time.Minute, 2 * day} {
		check(t, errorOf(run(skew, nil)), ErrClockSkew)
	}
	if hasRun, err := run(0, succeed); !hasRun || err != nil {
		t.Errorf("got %v, %v", hasRun, err)
	}
	check(t, errorOf(run(-day, nil)), ErrClockSkew)
	// A loop logs the refusal, and continues.
	lines, logger := captureLog()
	ctx, cancel := context.WithCancel(background)
	loop := spawn(func() error { return NewPeriodicJob(conn, "/job", skewed(2*day), logger).Run(ctx, time.Second, nil) })
	checkMessage(t, errors.New(<-lines), ErrClockSkew.Error())
	<-lines
	cancel()
	check(t, <-loop, nil)
}

func TestAPeriodWaitsForTheServersClock(t *testing.T) {
	conn := start(t)
	lines, logger := captureLog()
	// The period begins five minutes and one or two seconds from now.
	begin := time.Now().Add(302 * time.Second).Truncate(time.Second)
	job := NewPeriodicJob(conn, "/job", skewed(10*time.Minute), WithOffset(begin.Sub(begin.Truncate(time.Hour))), logger)
	check(t, errorOf(job.RunOnce(background, time.Hour, succeed)), nil)
	if early := time.Until(begin); early > 301*time.Second || len(lines) > 1 {
		t.Errorf("began %v early, with %d warnings", early, len(lines))
	}
}

func TestLostAttemptsBackOff(t *testing.T) {
	conn := start(t)
	// The pause is half of the period, which must not end during the test.
	const interval = 4 * time.Second
	job := NewPeriodicJob(conn, "/job")
	var name string
	check(t, errorOf(job.RunOnce(background, interval, func(ctx context.Context, run JobRun) error { name = run.Period; return breakLock(ctx, conn) })), ErrLost)
	check(t, errorOf(job.RunOnceFor(background, name, func(ctx context.Context, _ JobRun) error { return breakLock(ctx, conn) })), ErrLost)
	lost := time.Now()
	check(t, errorOf(job.RunOnceFor(background, name, succeed)), nil)
	if checkStatus(t, job, JobDone, 3); time.Since(lost) < interval/2-100*time.Millisecond {
		t.Errorf("retried after %v", time.Since(lost))
	}
}

func TestOnlyAFrequentCallerLeavesARunningAttempt(t *testing.T) {
	t.Parallel()
	servers := quoratetest.Config{Servers: 1}.Start(t).Servers
	conn, other := connect(t, servers), connect(t, servers)
	call := func(on *zk.Conn, when string, work JobWork) (bool, error) {
		return NewPeriodicJob(on, "/job", at(when)).RunOnce(background, time.Hour, work)
	}
	for range 3 {
		check(t, errorOf(call(other, "2026-03-01T10:00:00Z", succeed)), nil)
		time.Sleep(60 * time.Millisecond)
	}
	var ran ledger
	var rare <-chan error
	check(t, errorOf(call(conn, "2026-03-01T11:00:00Z", func(context.Context, JobRun) error {
		if hasRun, err := call(other, "2026-03-01T11:00:00Z", nil); hasRun || err != nil {
			t.Errorf("got %v, %v", hasRun, err)
		}
		rare = spawn(func() error { return errorOf(call(conn, "2026-03-01T11:00:00Z", ran.work())) })
		eventually(func() bool { names, _, _ := conn.Children("/job/lock"); return len(names) == 4 })
		return io.EOF
	})), io.EOF)
	check(t, <-rare, nil)
	ran.expect(t, "2026-03-01T11:00:00Z")
}
