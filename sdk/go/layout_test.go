package quorate

// The samples that all three libraries share.

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"
)

type samples struct {
	Children []struct {
		Name, Is string
		Number   int64
	}
	Companions []struct {
		Name string
		Is   bool
	}
	LatchKeys []struct {
		Why, Own string
		Ahead    []string
		Key      int64
		Stays    bool
	}
	Records []struct{ Data, Is string }
	Release struct {
		Before          string
		Token           int64
		Contains, Lacks []string
	}
	Heartbeats []struct {
		Why                               string
		Session                           int64
		Timeout, Sent, Answered, Confirms time.Duration
		Quorate                           bool
	}
}

func readSamples(t *testing.T) (all samples) {
	data, err := os.ReadFile("../layout-v1.json")
	if err != nil || json.Unmarshal(data, &all) != nil || len(all.Children) == 0 {
		t.Fatalf("cannot read the samples: %v", err)
	}
	return all
}

func parseSample(data string) (*record, error) {
	return parseRecord("/lock", recipeLock, []byte(data), 0, 10)
}

func TestChildrenAreClassified(t *testing.T) {
	marked, _ := parseSample(`{"recipe":"lock"}`)
	for _, sample := range readSamples(t).Children {
		found, number := "ignored", int64(0)
		if queue, err := queueOf("/lock", []string{sample.Name}, marked); err != nil {
			found = "refused"
		} else if len(queue) == 1 {
			found, number = map[bool]string{true: "contender", false: "unknown"}[queue[0].pattern != ""], queue[0].number
		}
		if found != sample.Is || number != sample.Number {
			t.Errorf("%v: got %s %d", sample, found, number)
		}
	}
}

func TestACompanionIsNotAContender(t *testing.T) {
	for _, sample := range readSamples(t).Companions {
		if queue, err := queueOf("/lock", []string{sample.Name}, &record{recipe: recipeLock}); err != nil || (len(queue) == 0) != sample.Is {
			t.Errorf("%v: got %v, %v", sample, queue, err)
		}
	}
}

func TestACandidateStaysOnlyIfALatchFindsTheSameOrder(t *testing.T) {
	for _, sample := range readSamples(t).LatchKeys {
		ahead, err := queueOf("/leader", sample.Ahead, &record{recipe: recipeElection})
		own, _ := parseChild(sample.Own)
		if err != nil || highestKey(ahead) != sample.Key || own.isInLatchOrder(ahead) != sample.Stays {
			t.Errorf("%s: got key %d, %v", sample.Why, highestKey(ahead), err)
		}
	}
}

func TestOnlyAFreeAndOlderRecordAdmitsTheFastPath(t *testing.T) {
	for _, sample := range readSamples(t).Records {
		found := "slow"
		if r, err := parseSample(sample.Data); err != nil {
			found = "refused"
		} else if r.admits(11) && !r.admits(9) {
			found = "fast"
		}
		if found != sample.Is {
			t.Errorf("%v: got %s", sample, found)
		}
	}
}

func TestAReleaseKeepsUnknownFields(t *testing.T) {
	sample := readSamples(t).Release
	r, _ := parseSample(sample.Before)
	data := string(r.granted("b", "new", 4500*time.Millisecond, 0).released(sample.Token, "failed", "why").encode())
	for at, part := range append(sample.Contains, sample.Lacks...) {
		if strings.Contains(data, part) != (at < len(sample.Contains)) {
			t.Errorf("%s in %s", part, data)
		}
	}
	r, err := parseSample(data)
	if err != nil || !strings.HasPrefix(data, `{"recipe":"lock",`) || !r.hasRelease(sample.Token) || r.hasRelease(sample.Token+1) {
		t.Errorf("got %s", data)
	}
}

func TestAHeartbeatConfirmsOnlyWhatTheLeaderHasHeard(t *testing.T) {
	e := evidence{openedAt: 1}
	for _, it := range readSamples(t).Heartbeats {
		if e.add(it.Session, it.Timeout, beat{it.Sent, it.Answered}, it.Quorate); e.at != it.Confirms {
			t.Errorf("%s: got %d", it.Why, e.at)
		}
	}
}
