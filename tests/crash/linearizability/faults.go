package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"
)

// A fault starts from an ensemble whose members all vote. It is repaired after inject returns.
type fault struct {
	name   string
	inject func(*injector, context.Context) error
}

var faults = []fault{
	{"kill", (*injector).killServers},
	{"pause", (*injector).pauseServers},
	{"partition", (*injector).partition},
	{"wipe", (*injector).wipeDisk},
	{"resize", (*injector).resize},
	{"replace", (*injector).replace},
	{"stale-election", (*injector).staleElection},
}

// schedule returns each of the selected faults once per round, in an order that the seed determines.
func schedule(seed uint64, rounds int, selected []fault) []fault {
	rng := rand.New(rand.NewPCG(seed, 0))
	var all []fault
	for range rounds {
		all = append(all, shuffled(rng, selected)...)
	}
	return all
}

type injector struct {
	*cluster
	rng *rand.Rand
	log *log.Logger
}

// repair heals the network, stops removed servers, and waits until all members vote.
func (f *injector) repair(ctx context.Context) error {
	f.signal(syscall.SIGCONT, allServers...)
	if err := errors.Join(heal(), f.start(f.members...)); err != nil {
		return err
	}
	// Removed servers get a chance to disturb the healed ensemble.
	sleep(ctx, 2*time.Second)
	f.kill(without(allServers, f.members...)...)
	return f.settle(ctx, f.members)
}

// hold lets a fault last. Some holds end before an election and some after.
func (f *injector) hold(ctx context.Context) {
	sleep(ctx, time.Duration(500+f.rng.IntN(5500))*time.Millisecond)
}

func (f *injector) coin() bool { return f.rng.IntN(2) == 0 }

// victims chooses between one and limit members. Two times in three, the leader is among them.
func (f *injector) victims(ctx context.Context, limit int) ([]int, error) {
	leader, err := f.leader(ctx)
	order := shuffled(f.rng, f.members)
	if f.rng.IntN(3) > 0 {
		order = append([]int{leader}, without(order, leader)...)
	}
	return order[:1+f.rng.IntN(limit)], err
}

func (f *injector) killServers(ctx context.Context) error {
	victims, err := f.victims(ctx, len(f.members))
	if err != nil {
		return err
	}
	f.log.Printf("kill %v", victims)
	f.kill(victims...)
	f.hold(ctx)
	return nil
}

func (f *injector) pauseServers(ctx context.Context) error {
	victims, err := f.victims(ctx, len(f.members)/2)
	if err != nil {
		return err
	}
	f.log.Printf("pause %v", victims)
	f.signal(syscall.SIGSTOP, victims...)
	f.hold(ctx)
	return nil
}

func (f *injector) partition(ctx context.Context) error {
	minority, err := f.victims(ctx, len(f.members)/2)
	if err != nil {
		return err
	}
	majority := without(f.members, minority...)
	switch f.rng.IntN(4) {
	case 0:
		f.log.Printf("drop packets from %v to %v", majority, minority)
		err = drop(majority, minority, "")
	case 1:
		f.log.Printf("partition %v from %v; server %d reaches both", minority, majority[1:], majority[0])
		err = sever(minority, majority[1:])
	default:
		f.log.Printf("partition %v from %v", minority, majority)
		err = sever(minority, majority)
	}
	f.hold(ctx)
	return err
}

// wipeDisk empties one member while all others have their data, and may restart the leader
// during the rejoin.
func (f *injector) wipeDisk(ctx context.Context) error {
	victims, err := f.victims(ctx, 1)
	if err != nil {
		return err
	}
	f.log.Printf("wipe %v", victims)
	f.kill(victims...)
	if err := errors.Join(f.wipe(victims[0]), f.start(victims...)); err != nil {
		return err
	}
	return f.maybeRestartLeader(ctx)
}

func (f *injector) maybeRestartLeader(ctx context.Context) error {
	if f.coin() {
		return nil
	}
	sleep(ctx, time.Duration(f.rng.IntN(1500))*time.Millisecond)
	leader, err := f.leader(ctx)
	if err != nil {
		return err
	}
	f.log.Printf("kill and restart the leader, server %d", leader)
	f.kill(leader)
	return f.start(leader)
}

// changeMembers makes members the membership, and waits until those of them that run vote.
// A server that was a member before rejoins with its old data or without.
func (f *injector) changeMembers(ctx context.Context, members []int, interrupt bool) error {
	joining := without(members, f.members...)
	staying := slices.DeleteFunc(without(members, joining...), func(id int) bool { return f.running[id] == nil })
	f.log.Printf("change the members from %v to %v", f.members, sorted(members))
	f.members = sorted(members)
	for _, id := range joining {
		if f.coin() {
			if err := f.provision(id); err != nil {
				return err
			}
		}
	}
	if err := errors.Join(f.writeLines(joining, f.members), f.start(joining...)); err != nil {
		return err
	}
	if !f.useReconfig {
		if err := f.writeLines(f.members, f.members); err != nil {
			return err
		}
	}
	requested := make(chan error, 1)
	go func() {
		requested <- retry(ctx, settleTimeout, func() error {
			if !f.useReconfig || f.checkMembers(staying[0]) == nil {
				return nil
			}
			return f.reconfig(staying[0])
		})
	}()
	var err error
	if interrupt {
		err = f.maybeRestartLeader(ctx)
	}
	if err := errors.Join(err, <-requested); err != nil {
		return err
	}
	if err := f.settle(ctx, append(staying, joining...)); err != nil {
		return err
	}
	// After a reconfig, the operator brings the files up to date.
	return f.writeLines(f.members, f.members)
}

// exchange removes and adds servers. The removed ones usually miss their removal, and then
// return with their old data and lines.
func (f *injector) exchange(ctx context.Context, leaving, joining []int) error {
	// A leader whose own lines still list it does not remove itself, so it must be stopped.
	if len(leaving) > 0 && (f.coin() || !f.useReconfig) {
		f.log.Printf("kill %v", leaving)
		f.kill(leaving...)
	}
	if err := f.changeMembers(ctx, append(without(f.members, leaving...), joining...), true); err != nil {
		return err
	}
	if len(leaving) == 0 {
		return nil
	}
	f.log.Printf("run the removed servers %v", leaving)
	if err := f.start(leaving...); err != nil {
		return err
	}
	return f.maybeRestartLeader(ctx)
}

func (f *injector) spares() []int { return shuffled(f.rng, without(allServers, f.members...)) }

// resize grows three members to five, or shrinks five to three.
func (f *injector) resize(ctx context.Context) error {
	if spares := f.spares(); len(spares) > 0 {
		return f.exchange(ctx, nil, spares)
	}
	return f.exchange(ctx, shuffled(f.rng, f.members)[:2], nil)
}

func (f *injector) shrinkToThree(ctx context.Context) error {
	if len(f.members) == 3 {
		return nil
	}
	if err := f.resize(ctx); err != nil {
		return err
	}
	return f.repair(ctx)
}

// replace exchanges one of three members for a server with another id.
func (f *injector) replace(ctx context.Context) error {
	if err := f.shrinkToThree(ctx); err != nil {
		return err
	}
	return f.exchange(ctx, []int{pick(f.rng, f.members)}, f.spares()[:1])
}

// staleElection isolates a quorum of an old membership: a server that missed a change, and a
// wiped server that has received the log only up to some point before that change. The other
// servers are a quorum of the new membership and keep their data.
func (f *injector) staleElection(ctx context.Context) error {
	const ballast = 12_000_000
	if err := f.shrinkToThree(ctx); err != nil {
		return err
	}
	if err := f.addBallast(ctx, ballast); err != nil {
		return err
	}
	leader, err := f.leader(ctx)
	if err != nil {
		return err
	}
	followers := shuffled(f.rng, without(f.members, leader))
	stale, wiped := followers[0], followers[1]
	members := allServers
	if f.coin() {
		members = []int{leader, wiped, f.spares()[0]}
	}
	f.log.Printf("kill [%d]", stale)
	f.kill(stale)
	if err := f.changeMembers(ctx, members, false); err != nil {
		return err
	}

	minority := []int{stale, wiped}
	majority := without(members, minority...)
	quota := f.ballast - ballast/2
	f.log.Printf("wipe [%d], and partition it once it has received %d bytes", wiped, quota)
	f.kill(wiped)
	err = errors.Join(f.wipe(wiped), drop(majority, []int{wiped}, fmt.Sprintf("quota over %d bytes", quota)), f.start(wiped))
	if err != nil {
		return err
	}
	// A server that is sent a snapshot instead of the log catches up within the quota.
	err = retry(ctx, settleTimeout, func() error {
		if hasDropped() == nil {
			return nil
		}
		return checkVoting(wiped)
	})
	if err != nil {
		return err
	}
	f.log.Printf("partition %v from %v, and start the stale server %d", minority, majority, stale)
	if err := errors.Join(sever(minority, majority), f.start(stale)); err != nil {
		return err
	}
	sleep(ctx, 12*time.Second)
	return nil
}
