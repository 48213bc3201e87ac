package quorate

// Requests that outlast a failed connection, and that their caller can abandon. go-zookeeper's take no context.

import (
	"cmp"
	"context"
	"fmt"
)

// persist repeats a request until it is answered, the connection is closed, or ctx is done.
func persist[T any](ctx context.Context, s *session, request func() (T, error)) (T, error) {
	for {
		value, err := request()
		if !isTransient(err) || isClosed(s.closed) {
			return value, err
		}
		if await(ctx.Done(), retryPause) {
			return value, ctx.Err()
		}
	}
}

// retry is like persist, but returns as soon as ctx is done. A request may then still be in flight.
func retry[T any](ctx context.Context, s *session, request func() (T, error)) (T, error) {
	var value, none T
	result := make(chan error, 1)
	go func() {
		var err error
		value, err = persist(ctx, s, request)
		result <- err
	}()
	select {
	case err := <-result:
		return value, err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

// query retries a read for at most one session timeout.
func query[T any](ctx context.Context, t *target, read func() (T, error)) (value T, err error) {
	if t.err != nil {
		return value, t.err
	}
	if err := cmp.Or(ctx.Err(), t.checkCallback()); err != nil {
		return value, err
	}
	attempt, cancel := context.WithTimeout(ctx, t.session.timeout())
	defer cancel()
	if value, err = retry(attempt, t.session, read); err != nil && err == attempt.Err() {
		err = cmp.Or(ctx.Err(), fmt.Errorf("%w: %w", ErrUnavailable, errNoResponse))
	}
	return value, err
}
