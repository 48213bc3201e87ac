package quorate

// The session that holds the locks of long jobs.

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"quorate/sdk/go/quoratetest"
)

// ownerOf returns the session that holds the lock of /job.
func ownerOf(conn *zk.Conn) int64 {
	_, stat, _ := conn.Get(holderOf(conn))
	return stat.EphemeralOwner
}

func TestOnlyLongJobsOfADefaultConnectionHaveTheirOwnSession(t *testing.T) {
	t.Parallel()
	ensemble := quoratetest.Config{Servers: 1}.Start(t)
	conn, explicit := connectWithDefaults(t, WithServers(ensemble.Servers...)), mustConnect(t, WithServers(ensemble.Servers...))
	var owners []int64
	note := func(context.Context, JobRun) error { owners = append(owners, ownerOf(conn)); return io.EOF }
	job := NewPeriodicJob(conn, "/job")
	check(t, errorOf(job.RunOnce(background, time.Second, note)), io.EOF)
	check(t, errorOf(NewPeriodicJob(explicit, "/job").RunOnce(background, century, note)), io.EOF)
	check(t, errorOf(job.RunOnce(background, century, note)), io.EOF)
	check(t, errorOf(job.RunOnceFor(background, "x", note)), io.EOF)
	jobs, _ := job.lock.session.forJobs()
	if owners[0] != conn.SessionID() || owners[1] != explicit.SessionID() || owners[2] == owners[0] || owners[3] != owners[2] || jobs.timeout() != jobTimeout {
		t.Errorf("got the sessions %x, and a timeout of %v", owners, jobs.timeout())
	}
	ensemble.Expire(owners[2])
	check(t, errorOf(job.RunOnceFor(background, "x", func(ctx context.Context, _ JobRun) error {
		conn.Close()
		return untilStopped(ctx)
	})), ErrLost)
	check(t, NewLock(explicit, "/job/lock").TryRun(background, jobTimeout/2, nothing), nil)
}

func TestTheJobsSessionHasEveryAcceptedLogin(t *testing.T) {
	t.Parallel()
	var sessionEvents atomic.Int64
	conn := connectWithDefaults(t, WithServers(quoratetest.Config{Servers: 1}.Start(t).Servers...), withVariables("QUORATE_AUTH", "digest:first:password"),
		WithClientOptions(zk.WithEventCallback(func(event zk.Event) {
			if event.State == zk.StateHasSession {
				sessionEvents.Add(1)
			}
		})))
	runAs := func(user string) {
		job := NewPeriodicJob(conn, "/"+user, WithACL(zk.DigestACL(zk.PermAll, user, "password")))
		check(t, errorOf(job.RunOnce(background, century, succeed)), nil)
	}
	runAs("first")
	check(t, conn.AddAuth("digest", []byte("later:password")), nil)
	if runAs("later"); sessionEvents.Load() != 1 {
		t.Errorf("the callback has seen %d sessions", sessionEvents.Load())
	}
	if conn.AddAuth("unknown", []byte("proof")) == nil {
		t.Error("the login was accepted")
	}
	check(t, errorOf(NewPeriodicJob(conn, "/later").RunOnceFor(background, "x", succeed)), nil)
}

func TestAJobSurvivesTheLossOfTheFirstSession(t *testing.T) {
	t.Parallel()
	ensemble := quoratetest.Config{Servers: 1}.Start(t)
	conn := connectWithDefaults(t, WithServers(ensemble.Servers...))
	check(t, errorOf(NewPeriodicJob(conn, "/job").RunOnce(background, century, func(ctx context.Context, _ JobRun) error {
		check(t, NewLock(conn, "/lock").Run(ctx, func(ctx context.Context, _ int64) error {
			ensemble.Expire(conn.SessionID())
			return untilStopped(ctx)
		}), ErrLost)
		return ctx.Err()
	})), nil)
}

func TestAJobReleasesItsLockIfOnlyTheFirstSessionIsPartitioned(t *testing.T) {
	t.Parallel()
	ensemble := quoratetest.Config{Servers: 1}.Start(t)
	link := ensemble.Link()
	other := mustConnect(t, WithServers(ensemble.Servers...))
	job := NewPeriodicJob(connectWithDefaults(t, WithServers(link.Servers...)), "/job")
	job.lock.session.transport.(*hookTransport).jobs.servers = ensemble.Servers
	var result <-chan error
	check(t, errorOf(NewPeriodicJob(other, "/job").RunOnceFor(background, "1", func(context.Context, JobRun) error {
		result = spawn(func() error { return errorOf(job.RunOnceFor(background, "2", succeed)) })
		eventually(func() bool {
			names, _, _ := other.Children("/job/lock")
			return len(slices.DeleteFunc(names, isCompanion)) == 2
		})
		link.Cut()
		return nil
	})), nil)
	check(t, NewLock(other, "/job/lock").TryRun(background, 3*defaultTimeout, nothing), nil)
	link.Heal()
	check(t, <-result, nil)
}

func TestAJobInsideALockEndsWithinThatLease(t *testing.T) {
	t.Parallel()
	ensemble := quoratetest.Config{Servers: 1}.Start(t)
	for name, work := range map[string]JobWork{"finished": succeed, "stopped": func(ctx context.Context, _ JobRun) error { return untilStopped(ctx) }} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			link := ensemble.Link()
			outer := mustConnect(t, WithServers(link.Servers...), WithSessionTimeout(4*time.Second))
			job := NewPeriodicJob(connectWithDefaults(t, WithServers(link.Servers...)), "/"+name)
			lines, logger := captureLog()
			err := NewLock(outer, "/lock-"+name, WithExitOnOverrun(false), logger).Run(background, func(ctx context.Context, _ int64) error {
				return errorOf(job.RunOnce(ctx, century, func(ctx context.Context, run JobRun) error { link.Cut(); return work(ctx, run) }))
			})
			if err == nil || len(lines) > 0 {
				t.Errorf("got %v, and %d warnings", err, len(lines))
			}
			link.Heal()
			check(t, NewLock(outer, "/"+name+"/lock").Run(background, nothing), nil)
			// Work that has stopped for an outage counts as lost.
			checkStatus(t, job, map[string]JobState{"finished": JobDone, "stopped": JobRunning}[name], 1)
		})
	}
}

// A blackHole relays connections. After drop, no connection that began before heal ever carries data again, as if TCP's next
// retransmission were far away.
type blackHole struct{ epoch atomic.Int64 }

func (b *blackHole) drop() { b.epoch.Store(1) }

func (b *blackHole) heal() { b.epoch.Store(2) }

func (b *blackHole) serve(listener net.Listener, server string) {
	for near, err := listener.Accept(); err == nil; near, err = listener.Accept() {
		defer near.Close()
		far, err := net.Dial("tcp", server)
		if err != nil {
			continue
		}
		defer far.Close()
		born := b.epoch.Load()
		forward := func(to, from net.Conn) {
			buffer := make([]byte, 4096)
			for count, err := from.Read(buffer); born != 1 && born == b.epoch.Load(); count, err = from.Read(buffer) {
				if _, writeErr := to.Write(buffer[:count]); errors.Join(err, writeErr) != nil {
					to.Close()
					return
				}
			}
		}
		go forward(near, far)
		go forward(far, near)
	}
}

func TestTheJobsSessionReconnectsSoonAfterDroppedPackets(t *testing.T) {
	t.Parallel()
	var hole blackHole
	listener := listen(t, "127.0.0.1:0")
	go hole.serve(listener, quoratetest.Config{Servers: 1}.Start(t).Servers[0])
	job := NewPeriodicJob(connectWithDefaults(t, WithServers(listener.Addr().String())), "/job")
	var healed time.Time
	check(t, errorOf(job.RunOnce(background, century, func(context.Context, JobRun) error {
		hole.drop()
		// The next heartbeat and one round of probes have to fail.
		time.Sleep(heartbeatMax + 4*recoveryRound)
		hole.heal()
		healed = time.Now()
		return nil
	})), nil)
	if took := time.Since(healed); took > jobTimeout/4 {
		t.Errorf("the result took %v", took)
	}
}
