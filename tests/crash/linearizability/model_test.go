package main

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// sequential builds a history in which each operation returns before the next is called.
func sequential(ops ...operation) []operation {
	history := slices.Clone(ops)
	for i := range history {
		history[i].Server = 1
		history[i].Call, history[i].Return = time.Duration(2*i), time.Duration(2*i+1)
	}
	return history
}

func got(value string, version int64) operation {
	return operation{Request: request{Kind: read}, Response: response{Outcome: succeeded, State: register{value, version}}}
}

func wrote(value string, version int64) operation {
	return operation{Request: request{Kind: write, Value: value}, Response: got(value, version).Response}
}

func timedOut(value string) operation {
	return operation{Request: request{Kind: write, Value: value}, Response: response{Outcome: indeterminate}}
}

func swapped(expected int64, value string, result outcome) operation {
	return operation{
		Request:  request{Kind: compareAndSwap, Value: value, Expected: expected},
		Response: response{Outcome: result, State: register{value, expected + 1}},
	}
}

func TestLegalHistoriesAreAccepted(t *testing.T) {
	overlapping := sequential(wrote("a", 1), got("", 0))
	overlapping[0].Return = overlapping[1].Return
	for name, history := range map[string][]operation{
		"read during a write":               overlapping,
		"indeterminate write applied":       sequential(timedOut("a"), got("a", 1)),
		"indeterminate write never applied": sequential(timedOut("a"), wrote("b", 1), got("b", 1)),
		"indeterminate write applied late":  sequential(timedOut("a"), wrote("b", 1), got("a", 2)),
		"indeterminate write overwritten":   sequential(timedOut("a"), wrote("b", 2)),
		"indeterminate swap never applied":  sequential(swapped(0, "a", indeterminate), wrote("b", 1)),
		"swap of an old version rejected":   sequential(swapped(0, "a", succeeded), swapped(0, "b", rejected), got("a", 1)),
	} {
		if v := check(history, time.Minute); v.result != porcupine.Ok {
			t.Errorf("%s: %s", name, v.result)
		}
	}
}

func TestCorruptedHistoriesAreRejected(t *testing.T) {
	vanished := operation{Request: request{Kind: read}, Response: response{Outcome: missing}}
	for name, history := range map[string][]operation{
		"stale read":                         sequential(wrote("a", 1), wrote("b", 2), got("a", 1)),
		"lost write, overwritten":            sequential(wrote("a", 1), wrote("b", 1), got("b", 1)),
		"lost write behind a timeout":        sequential(timedOut("a"), wrote("b", 1), got("a", 1)),
		"write applied twice":                sequential(wrote("a", 1), got("a", 2)),
		"indeterminate write applied twice":  sequential(timedOut("a"), got("a", 1), got("a", 2)),
		"indeterminate write undone":         sequential(timedOut("a"), got("a", 1), got("", 0)),
		"value read before it was sent":      sequential(got("a", 1), timedOut("a")),
		"two swaps of one version":           sequential(swapped(0, "a", succeeded), swapped(0, "b", succeeded)),
		"swap of the right version rejected": sequential(swapped(0, "a", rejected)),
		"rejected swap applied":              sequential(swapped(7, "a", rejected), got("a", 1)),
		"key lost":                           sequential(vanished),
	} {
		if v := check(history, time.Minute); v.result != porcupine.Illegal {
			t.Errorf("%s: %s", name, v.result)
		}
	}
}

// busyHistory has the given number of writes on each API, each followed by a read.
func busyHistory(writes int64) []operation {
	var history []operation
	for _, api := range apis {
		for version := int64(1); version <= writes; version++ {
			for _, op := range []operation{wrote(fmt.Sprint(version), version), got(fmt.Sprint(version), version)} {
				op.API = api.name
				history = append(history, op)
			}
		}
	}
	return sequential(history...)
}

func TestOnlyACompleteRunPasses(t *testing.T) {
	history := busyHistory(minOperations)
	lost := slices.Clone(history)
	lost[len(lost)-1].Response = lost[len(lost)-3].Response
	stuck := errors.New("no leader")
	for name, test := range map[string]struct {
		report report
		code   int
	}{
		"complete":                 {report{history: history, faults: 1}, exitPass},
		"last write lost":          {report{history: lost, faults: 1}, exitViolation},
		"write lost, and stuck":    {report{history: lost, err: stuck}, exitViolation},
		"server exited":            {report{history: history, faults: 1, crashes: []string{"server 1"}}, exitViolation},
		"stuck":                    {report{history: history, faults: 1, err: stuck}, exitInconclusive},
		"no fault":                 {report{history: history}, exitInconclusive},
		"too few operations":       {report{history: busyHistory(minOperations - 1), faults: 1}, exitInconclusive},
		"one API without requests": {report{history: history[:len(history)/2], faults: 1}, exitInconclusive},
	} {
		if code, reason := judge(test.report, check(test.report.history, time.Minute)); code != test.code {
			t.Errorf("%s: exit code %d, want %d: %s", name, code, test.code, reason)
		}
	}
	if code, _ := judge(report{history: history, faults: 1}, verdict{result: porcupine.Unknown}); code != exitInconclusive {
		t.Errorf("unfinished check: exit code %d", code)
	}
}
