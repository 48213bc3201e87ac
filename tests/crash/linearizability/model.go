package main

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// A register is the state of one znode or etcd key.
//
// Version counts the writes since setup. Because every response includes it, a lost or
// duplicated write is detected even after its value has been overwritten.
type register struct {
	Value   string `json:"value"`
	Version int64  `json:"version"`
}

type kind string

const (
	read           kind = "read"
	write          kind = "write"
	compareAndSwap kind = "compare-and-swap"
)

type request struct {
	Kind kind   `json:"kind"`
	Key  string `json:"key"`
	// Value is unique within a run.
	Value string `json:"value,omitempty"`
	// Expected is the version that a compare-and-swap requires.
	Expected int64 `json:"expected,omitempty"`
}

type outcome string

const (
	succeeded outcome = "succeeded"
	// rejected means that a compare-and-swap found another version.
	rejected outcome = "rejected"
	// missing means that the key does not exist. No client deletes keys, so this is never legal.
	missing outcome = "missing"
	// indeterminate means that a write failed and may take effect at any later time, or never.
	indeterminate outcome = "indeterminate"
)

type response struct {
	Outcome outcome `json:"outcome"`
	// State is what a successful request read or wrote.
	State register `json:"state,omitzero"`
	Error string   `json:"error,omitempty"`
}

// An operation is one entry of the history. Times are monotonic, measured from the start of the run.
type operation struct {
	API      string        `json:"api"`
	Server   int           `json:"server"`
	Call     time.Duration `json:"call_ns"`
	Return   time.Duration `json:"return_ns"`
	Request  request       `json:"request"`
	Response response      `json:"response"`
}

func step(state register, in request, out response) (bool, register) {
	if in.Kind == read {
		return out.Outcome == succeeded && out.State == state, state
	}
	applies := in.Kind == write || in.Expected == state.Version
	next := state
	if applies {
		next = register{Value: in.Value, Version: state.Version + 1}
	}
	switch out.Outcome {
	case succeeded:
		return applies && out.State == next, next
	case rejected:
		return !applies, state
	case indeterminate:
		return true, next
	default:
		return false, state
	}
}

var model = porcupine.Model{
	Init: func() any { return register{} },
	Step: func(state, in, out any) (bool, any) {
		return step(state.(register), in.(request), out.(response))
	},
	DescribeOperation: func(in, out any) string { return fmt.Sprintf("%+v -> %+v", in, out) },
}

// A verdict is Porcupine's result for a history. Unless the result is Ok, key names the first
// key that has this result.
type verdict struct {
	result porcupine.CheckResult
	key    string
	info   porcupine.LinearizationInfo
}

// check gives each key's operations to Porcupine. Linearizability is compositional, so a history
// is linearizable if and only if the history of every key is.
func check(history []operation, timeout time.Duration) verdict {
	byKey := map[string][]porcupine.Operation{}
	for _, op := range history {
		end := int64(op.Return)
		if op.Response.Outcome == indeterminate {
			// The write stays in flight forever. Ordered last, it has no visible effect.
			end = math.MaxInt64
		}
		key := op.API + ":" + op.Request.Key
		byKey[key] = append(byKey[key], porcupine.Operation{
			ClientId: op.Server - 1,
			Input:    op.Request,
			Call:     int64(op.Call),
			Output:   op.Response,
			Return:   end,
		})
	}
	deadline := time.Now().Add(timeout)
	overall := verdict{result: porcupine.Ok}
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		remaining := max(time.Until(deadline), 100*time.Millisecond)
		result, info := porcupine.CheckOperationsVerbose(model, byKey[key], remaining)
		if result == porcupine.Illegal {
			return verdict{result, key, info}
		}
		if result == porcupine.Unknown && overall.result == porcupine.Ok {
			overall = verdict{result, key, info}
		}
	}
	return overall
}
