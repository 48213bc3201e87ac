package quorate

// The vectors that all languages share. sdk/README.md describes them.

import (
	"cmp"
	"encoding/json"
	"errors"
	"os"
	"reflect"
	"slices"
	"testing"
	"time"
	_ "time/tzdata"
)

const ms = time.Millisecond

// vectors returns the entries of one key. Their durations are bare numbers.
func vectors[T any](t *testing.T, key string) (entries []T) {
	data, err := os.ReadFile("../behaviour-v1.json")
	var all map[string]json.RawMessage
	if err = cmp.Or(err, json.Unmarshal(data, &all), json.Unmarshal(all[key], &entries)); err != nil || len(entries) == 0 {
		t.Fatalf("cannot read the vectors of %s: %v", key, err)
	}
	return entries
}

func TestLeaseVectors(t *testing.T) {
	for _, trace := range vectors[struct {
		Name, Server string
		Heartbeats   []struct{ Sent, Answered, Timeout, LeaseEnd time.Duration }
	}](t, "lease") {
		var e evidence
		for _, it := range trace.Heartbeats {
			if e.add(1, it.Timeout, beat{it.Sent, it.Answered}, trace.Server == "quorate"); e.at+e.timeout != it.LeaseEnd {
				t.Errorf("%s: got %d, want %d", trace.Name, e.at+e.timeout, it.LeaseEnd)
			}
		}
	}
}

func TestStopVectors(t *testing.T) {
	for _, trace := range vectors[struct {
		Name    string
		Timeout time.Duration
		Checks  []struct {
			At, Confirmed time.Duration
			Event, State  string
		}
	}](t, "stop") {
		var d deadlines
		var confirmed time.Duration
		for _, it := range trace.Checks {
			switch confirmed = max(confirmed, it.Confirmed); it.Event {
			case "stop":
				d.markSignal(it.At * ms)
			case "session-ended":
				d.markLoss(it.At * ms)
			}
			state := "held"
			switch d.apply(it.At*ms, float64(it.At-confirmed)/float64(trace.Timeout), trace.Timeout*ms); {
			case d.checkOverrun(it.At*ms, trace.Timeout*ms):
				state = "overrun"
			case d.isLost:
				state = "lost"
			case d.isSignalled:
				state = "stopping"
			}
			if state != it.State {
				t.Errorf("%s at %d: got %s, want %s", trace.Name, it.At, state, it.State)
			}
		}
	}
}

func TestSilenceVectors(t *testing.T) {
	for _, trace := range vectors[struct {
		Name    string
		Timeout time.Duration
		Spans   []struct {
			From, Until   time.Duration
			Link, Answers string
			Confirmed     bool
		}
		Probes, Moves []time.Duration
	}](t, "silence") {
		var rule silence
		o, steps := observation{timeout: trace.Timeout * ms}, map[step][]time.Duration{}
		for _, span := range trace.Spans {
			if span.Confirmed {
				o.confirmedAt++
			}
			o.isStalled, o.isHandshake, o.onlyOtherServes = span.Link != "active", span.Link == "handshake", span.Answers == "other"
			for at := span.From; at < span.Until; at += 100 {
				o.at = at * ms
				decided := rule.observe(o)
				steps[decided] = append(steps[decided], at)
			}
		}
		if !slices.Equal(steps[stepProbe], trace.Probes) || !slices.Equal(steps[stepLeave], trace.Moves) {
			t.Errorf("%s: probes at %d, moves at %d", trace.Name, steps[stepProbe], steps[stepLeave])
		}
	}
}

func TestPeriodVectors(t *testing.T) {
	for _, it := range vectors[struct {
		Interval, Offset, Left time.Duration
		At                     time.Time
		Zone, Name, UTCName    string
	}](t, "periods") {
		if got, err := periodAt(it.At, it.Interval*time.Second, it.Offset*time.Second, it.Zone); got != (period{it.Name, it.UTCName, it.Left * time.Second}) {
			t.Errorf("%v: got %v, %v", it, got, err)
		}
	}
	for at, names := range vectors[[]string](t, "order") {
		for otherAt, others := range vectors[[]string](t, "order") {
			if one, other := names[0], others[len(others)-1]; comparePeriods(one, other) != cmp.Compare(at, otherAt) {
				t.Errorf("%q and %q: got %d", one, other, comparePeriods(one, other))
			}
		}
	}
}

func TestADayEndsEvenIfTheClocksSkipMidnight(t *testing.T) {
	got, err := periodAt(time.Date(2026, 9, 6, 3, 30, 0, 0, time.UTC), 24*time.Hour, 0, "America/Santiago")
	if got != (period{"2026-09-05", "2026-09-06", 30 * time.Minute}) {
		t.Errorf("got %v, %v", got, err)
	}
}

func parseVector(t *testing.T, data json.RawMessage) jobRecord {
	if string(data) == "null" {
		data = nil
	}
	r, err := parseJob("/job", data, 0)
	check(t, err, nil)
	return r
}

func TestDecisionVectors(t *testing.T) {
	for _, it := range vectors[struct {
		Record    json.RawMessage
		Due, Next string
		Covered   bool
		RetryIn   time.Duration
	}](t, "decisions") {
		r := parseVector(t, it.Record)
		next, hasWork := r.next(period{name: it.Due})
		delay := r.retryIn(retryDelay, time.Date(2026, 12, 22, 0, 0, 20, 0, time.UTC))
		if r.covers(it.Due) != it.Covered || hasWork != (it.Next != "") || hasWork && next.name != it.Next || delay != it.RetryIn*ms {
			t.Errorf("%s, due %s: got %v, %v, %v, %v", it.Record, it.Due, r.covers(it.Due), next, hasWork, delay)
		}
	}
}

func TestAttemptVectors(t *testing.T) {
	for _, it := range vectors[struct {
		Name, Outcome string
		Record        json.RawMessage
		Begun, Ended  any
	}](t, "attempts") {
		last, at := parseVector(t, it.Record), time.Date(2026, 12, 22, 3, 0, 0, 0, time.UTC)
		due, err := periodAt(at, 24*time.Hour, 0, last.Zone)
		if check(t, err, nil); it.Outcome != "done" {
			err = errors.New("no route")
		}
		begun := last.begun(due, "b", 8, at)
		for r, want := range map[*record]any{begun.record: it.Begun, begun.ended(err, it.Outcome == "stopped", 2250*ms): it.Ended} {
			var got any
			if _ = json.Unmarshal(r.encode(), &got); !reflect.DeepEqual(got, want) {
				t.Errorf("%s: got %s", it.Name, r.encode())
			}
		}
	}
}
