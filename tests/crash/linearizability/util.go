package main

import (
	"context"
	cryptorand "crypto/rand"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

func sleep(ctx context.Context, duration time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
}

// retry calls attempt until it succeeds. After the timeout it returns the last error.
func retry(ctx context.Context, timeout time.Duration, attempt func() error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		err := attempt()
		if err == nil {
			return nil
		}
		if sleep(ctx, 250*time.Millisecond); ctx.Err() != nil {
			return fmt.Errorf("%w (%w)", err, ctx.Err())
		}
	}
}

func pick[T any](rng *rand.Rand, items []T) T { return items[rng.IntN(len(items))] }

func shuffled[T any](rng *rand.Rand, items []T) []T {
	items = slices.Clone(items)
	rng.Shuffle(len(items), func(i, j int) { items[i], items[j] = items[j], items[i] })
	return items
}

func sorted(servers []int) []int { return slices.Sorted(slices.Values(servers)) }

func without(servers []int, excluded ...int) []int {
	return slices.DeleteFunc(slices.Clone(servers), func(id int) bool { return slices.Contains(excluded, id) })
}

func join[T any](items []T, format func(T) string, separator string) string {
	var parts []string
	for _, item := range items {
		parts = append(parts, format(item))
	}
	return strings.Join(parts, separator)
}

func randomBytes(size int) []byte {
	bytes := make([]byte, size)
	cryptorand.Read(bytes)
	return bytes
}
