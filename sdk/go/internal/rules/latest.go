package rules

// A job's latest run, as the job's own znode stores it. Hosts of release 0.6 read and write only this.

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"slices"
	"time"
)

// Recipe marks a job's znode.
const Recipe = "periodic-job"

// Latest is the status of the latest period that a job has started.
type Latest struct {
	Period   string  `json:"period"`
	State    State   `json:"state"`
	Attempt  uint32  `json:"attempt"`
	Identity string  `json:"identity"`
	Token    int64   `json:"token"`
	Began    Instant `json:"began"`
	// Seconds is nil while the run is in progress, or if its runner has died.
	Seconds  *float64       `json:"seconds,omitzero"`
	Error    string         `json:"error,omitzero"`
	LastDone *PeriodDone    `json:"lastDone,omitzero"`
	Zone     string         `json:"zone,omitzero"`
	Progress jsontext.Value `json:"progress,omitzero"`
}

// PeriodDone is the latest period that is done.
type PeriodDone struct {
	Period   string  `json:"period"`
	Identity string  `json:"identity"`
	At       Instant `json:"at"`
}

// An Instant is in Unix milliseconds, and is stored in the format of RFC 3339.
type Instant int64

// Time returns the instant in UTC.
func (i Instant) Time() time.Time { return time.UnixMilli(int64(i)).UTC() }

// MarshalText implements encoding.TextMarshaler.
func (i Instant) MarshalText() ([]byte, error) {
	return i.Time().AppendFormat(nil, "2006-01-02T15:04:05.000Z"), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (i *Instant) UnmarshalText(text []byte) error {
	parsed, err := time.Parse(time.RFC3339, string(text))
	*i = Instant(ClampMs(parsed.UnixMilli()))
	return err
}

// The servers recognize a record by its first field.
type marked struct {
	Recipe string `json:"recipe"`
	Latest
	// Release 0.6 stores the name in UTC as the period, and the job's own name here if that differs.
	LocalPeriod string `json:"localPeriod,omitzero"`
}

// ParseLatest decodes the znode's data. It returns nil if the job has never run.
func ParseLatest(data []byte) (*Latest, error) {
	if len(data) == 0 {
		return nil, nil
	}
	var m marked
	if err := json.Unmarshal(data, &m); err != nil || m.Recipe != "" && m.Period == "" {
		return nil, err
	}
	if !slices.Contains([]State{Running, Stopped, Failed, Done}, m.State) {
		return nil, errors.New("the state is unknown")
	}
	m.Period = cmp.Or(m.LocalPeriod, m.Period)
	return &m.Latest, nil
}

// Encode returns the znode's data, which is nil without a run.
func (l *Latest) Encode() []byte {
	if l == nil {
		return nil
	}
	return encode(marked{Recipe: Recipe, Latest: *l})
}
