// Takes and releases a concurrency.Mutex with a new name each time, for tests/bench/src/free_lock.rs.
// Arguments: servers, name prefix, sessions, workers per session, milliseconds.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// How long a run may exceed its time before it fails.
const overtime = 30 * time.Second

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func argument(index int) int {
	number, err := strconv.Atoi(os.Args[index])
	check(err)
	return number
}

func keepLocking(ctx context.Context, session *concurrency.Session, prefix string, start time.Time, span time.Duration) string {
	var lines strings.Builder
	for number := 0; time.Since(start) < span; number++ {
		begun := time.Since(start)
		mutex := concurrency.NewMutex(session, prefix+strconv.Itoa(number))
		check(mutex.Lock(ctx))
		held := time.Since(start)
		check(mutex.Unlock(ctx))
		fmt.Fprintln(&lines, begun.Nanoseconds(), held.Nanoseconds())
	}
	return lines.String()
}

func main() {
	servers := strings.Split(os.Args[1], ",")
	span := time.Duration(argument(5)) * time.Millisecond
	ctx, cancel := context.WithTimeout(context.Background(), span+overtime)
	defer cancel()
	sessions := make([]*concurrency.Session, argument(3))
	for i := range sessions {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{servers[i%len(servers)]}, Context: ctx})
		check(err)
		sessions[i], err = concurrency.NewSession(client)
		check(err)
	}
	workers := len(sessions) * argument(4)
	results := make(chan string)
	start := time.Now()
	for i := range workers {
		go func() {
			results <- keepLocking(ctx, sessions[i%len(sessions)], fmt.Sprintf("%s/%d-", os.Args[2], i), start, span)
		}()
	}
	var lines strings.Builder
	for range workers {
		lines.WriteString(<-results)
	}
	fmt.Print(lines.String())
	for _, session := range sessions {
		check(session.Close())
	}
}
