package rules

// The vectors that all languages share. sdk/README.md describes them.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"slices"
	"testing"
)

// vectors returns the value of one key. The first version of the JSON package matches names whatever their case.
func vectors[T any](t *testing.T, key string) (value T) {
	data, err := os.ReadFile("../../../jobs-v1.json")
	var all map[string]json.RawMessage
	if err = cmp.Or(err, json.Unmarshal(data, &all), json.Unmarshal(all[key], &value)); err != nil || reflect.ValueOf(value).Len() == 0 {
		t.Fatalf("cannot read the vectors of %s: %v", key, err)
	}
	return value
}

// isSameJSON takes missing data for null.
func isSameJSON(one, other []byte) bool {
	var a, b any
	_, _ = json.Unmarshal(one, &a), json.Unmarshal(other, &b)
	return reflect.DeepEqual(a, b)
}

type tzdata map[string]map[string]*Offsets

type host struct {
	tzdata
	database, own string
}

func (h host) Find(name string) *Offsets { return h.tzdata[h.database][name] }

func (h host) Own() (string, *Offsets) {
	return cmp.Or(h.own, "UTC"), cmp.Or(h.tzdata["all"][h.own], &Offsets{})
}

func TestOrderVectors(t *testing.T) {
	groups := vectors[[][]string](t, "order")
	for at, names := range groups {
		for otherAt, others := range groups {
			if one, other := names[0], others[len(others)-1]; compare(one, other) != cmp.Compare(at, otherAt) {
				t.Errorf("%q and %q: got %d", one, other, compare(one, other))
			}
		}
	}
}

func TestPeriodVectors(t *testing.T) {
	zones := vectors[tzdata](t, "tzdata")
	for _, it := range vectors[[]struct {
		At, End, Index int64
		Every          Schedule
		Name, Zone     string
		NamesZone      bool
	}](t, "periods") {
		_, zone := host{tzdata: zones, own: it.Zone}.Own()
		every := NewSchedule(it.Every.Seconds, it.Every.Months, it.Every.Offset, it.NamesZone)
		got := every.period(every.indexAt(it.At, *zone))
		if _, end := got.span(*zone); got != (period{it.Name, it.Every, it.Index}) || end != it.End {
			t.Errorf("%+v: got %+v until %d", it, got, end)
		}
	}
}

func TestNameVectors(t *testing.T) {
	for _, it := range vectors[[]struct {
		Every            Schedule
		Name             string
		Index, AnyOffset *int64
	}](t, "names") {
		if got, isFound := it.Every.named(it.Name); isFound != (it.Index != nil) || isFound && got.index != *it.Index {
			t.Errorf("%s: got %+v, %v", it.Name, got, isFound)
		}
		if got, isFound := it.Every.namedWithAnyOffset(it.Name); isFound != (it.AnyOffset != nil) || isFound && got.every.Offset != *it.AnyOffset {
			t.Errorf("%s with any offset: got %+v, %v", it.Name, got, isFound)
		}
	}
}

func TestHistoryVectors(t *testing.T) {
	for _, it := range vectors[[]struct {
		History json.RawMessage
		IsValid bool
	}](t, "histories") {
		if got := ParseHistory(it.History); (got != nil) != it.IsValid || it.IsValid && !isSameJSON(got.Encode(), it.History) {
			t.Errorf("%s: got %s", it.History, got.Encode())
		}
	}
}

func TestCadenceVectors(t *testing.T) {
	for _, it := range vectors[[]struct {
		Name           string
		Calls          [][3]any
		NowMs, LeftMs  int64
		ExpectsAnother bool
	}](t, "cadences") {
		var c Cadence
		for _, call := range it.Calls {
			c.OnCall(int64(call[0].(float64)))
			if end, hasEnded := call[1].(float64); hasEnded {
				c.OnReturn(int64(end), call[2].(bool))
			}
		}
		if c.OnCall(it.NowMs); c.ExpectsAnother(it.LeftMs) != it.ExpectsAnother {
			t.Errorf("%s is misjudged", it.Name)
		}
	}
}

// stored is a record as the znodes have it.
type stored struct{ History, Latest json.RawMessage }

func (s stored) isSame(other stored) bool {
	return isSameJSON(s.History, other.History) && isSameJSON(s.Latest, other.Latest)
}

type step struct {
	Call                   *Call
	Runner                 *Runner
	Verdict                Verdict
	Finish                 *string
	Outcome, Write         json.RawMessage
	Load, Record           *stored
	NowMs, TookMs          int64
	Version                int32
	Tzdata, OwnZone        string
	HasChanged, IsRecorded bool
}

func (s step) outcome() Outcome {
	var failure struct{ Failed string }
	var state State
	if json.Unmarshal(s.Outcome, &state) != nil && json.Unmarshal(s.Outcome, &failure) == nil {
		state = Failed
	}
	return Outcome{state, failure.Failed}
}

func (s step) apply(r *Record, zones tzdata) error {
	if s.Finish != nil {
		if isRecorded := r.Finish(*s.Finish, s.Runner, s.outcome(), s.TookMs); isRecorded != s.IsRecorded {
			return fmt.Errorf("Finish returned %v", isRecorded)
		}
		return nil
	}
	got, want := r.Decide(*s.Call, s.NowMs, s.Runner, host{zones, s.Tzdata, s.OwnZone}), s.Verdict
	if got.Decision != want.Decision || got.Period != want.Period || got.LeftMs != want.LeftMs || !slices.Equal(got.Notices, want.Notices) {
		return fmt.Errorf("got %+v, want %+v", got, want)
	}
	return nil
}

func replay(steps []step, zones tzdata) error {
	var data stored
	var version int32
	for at, it := range steps {
		if it.Load != nil {
			data, version = *it.Load, it.Version
			continue
		} else if it.Call == nil && it.Finish == nil {
			data.Latest, version = it.Write, it.Version
			continue
		}
		if string(data.Latest) == "null" {
			data.Latest = nil
		}
		latest, err := ParseLatest(data.Latest)
		r := Record{ParseHistory(data.History), latest, version}
		before := stored{r.History.Encode(), r.Latest.Encode()}
		if err := cmp.Or(err, it.apply(&r, zones)); err != nil {
			return fmt.Errorf("step %d: %w", at, err)
		}
		data = stored{r.History.Encode(), r.Latest.Encode()}
		if data.isSame(before) == it.HasChanged || it.Record != nil && !data.isSame(*it.Record) {
			return fmt.Errorf("step %d: got %s, want %s", at, data, cmp.Or(it.Record, &stored{}))
		}
		if !isSameJSON(data.Latest, before.Latest) {
			version++
		}
	}
	return nil
}

func TestTraceVectors(t *testing.T) {
	zones := vectors[tzdata](t, "tzdata")
	for _, trace := range vectors[[]struct {
		Name  string
		Steps []step
	}](t, "traces") {
		if err := replay(trace.Steps, zones); err != nil {
			t.Errorf("%s: %v", trace.Name, err)
		}
	}
}
