// A candidate in client-go's leader election. Arguments: the API server's URL, its certificate, a token, and a file.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"syscall"
	"time"

	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordination "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

func main() {
	name := strconv.Itoa(os.Getpid())
	witness, err := os.Create(os.Args[4])
	if err != nil {
		log.Fatal(err)
	}
	// The kernel is the judge: a leader has this file locked until it dies or knows that it leads no more.
	lead := func(context.Context) {
		if syscall.Flock(int(witness.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil {
			fmt.Println("leads", name)
		} else {
			fmt.Println("overlaps", name)
		}
	}
	resign := func() {
		if err := syscall.Flock(int(witness.Fd()), syscall.LOCK_UN); err != nil {
			log.Fatal(err)
		}
		fmt.Println("resigns", name)
	}
	client := coordination.NewForConfigOrDie(&rest.Config{
		Host:            os.Args[1],
		TLSClientConfig: rest.TLSClientConfig{CAFile: os.Args[2]},
		BearerToken:     os.Args[3],
		QPS:             100,
	})
	for {
		leaderelection.RunOrDie(context.Background(), leaderelection.LeaderElectionConfig{
			Lock: &resourcelock.LeaseLock{
				LeaseMeta:  meta.ObjectMeta{Namespace: "default", Name: "election"},
				Client:     client,
				LockConfig: resourcelock.ResourceLockConfig{Identity: name},
			},
			LeaseDuration: 6 * time.Second,
			RenewDeadline: 4 * time.Second,
			// Short, so that writes are under way when a server dies, and candidates race for a free lease.
			RetryPeriod: 50 * time.Millisecond,
			Callbacks:   leaderelection.LeaderCallbacks{OnStartedLeading: lead, OnStoppedLeading: resign},
		})
	}
}
