package quorate

// The vectors that all languages share. sdk/README.md describes them.

import (
	"cmp"
	"encoding/json"
	"os"
	"slices"
	"testing"
	"time"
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
