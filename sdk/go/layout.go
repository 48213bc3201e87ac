package quorate

// Version 1 of the znode layout (docs/reference/lock-layout.md): the record and requests. No I/O.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	recipeLock     = "lock"
	recipeElection = "election"
	releasesMax    = 8
)

var requestPattern = regexp.MustCompile(`(?s)^__(REVOKE|TRANSFER|TAKE_OVER)__(?: (.*))?$`)

func incompatible(path, why string) error {
	return fmt.Errorf("%w: %s %s: choose another path", ErrIncompatiblePath, path, why)
}

var plainWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// shellWord quotes text so that a POSIX shell reads it as one argument.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// revocation returns the reason to stop if request asks the holder to release, or else an empty string.
func revocation(request string) string {
	if match := requestPattern.FindStringSubmatch(request); match != nil && match[1] == "REVOKE" {
		return strings.TrimSuffix("revoked: "+match[2], ": ")
	}
	return ""
}

// record is the JSON object in the lock's znode. Changes keep the fields that this library does not know.
type record struct {
	recipe  string
	fields  map[string]json.RawMessage
	version int32
	mzxid   int64
}

type tenureNotes struct {
	Node    string `json:"node"`
	Request string `json:"request,omitempty"`
	Cause   string `json:"cause,omitempty"`
}

func parseRecord(path, recipe string, data []byte, version int32, mzxid int64) (*record, error) {
	r := &record{recipe: recipe, version: version, mzxid: mzxid}
	if len(data) == 0 {
		return r, nil
	}
	if json.Unmarshal(data, &r.fields) != nil || r.fields["recipe"] == nil {
		return nil, fmt.Errorf("%w: %s holds data that is not a lock's record, such as the address that Curator stores: "+
			"if nothing needs that data, clear it with `quorate set %s ''`", ErrIncompatiblePath, path, shellWord(path))
	}
	if found := field[string](r, "recipe"); found != recipe {
		return nil, incompatible(path, "is used by the recipe "+found+", not "+recipe)
	}
	return r, nil
}

// assumedRecord stands for the record of a path that is known to belong to this recipe.
func assumedRecord(recipe string) *record {
	return &record{recipe: recipe, fields: map[string]json.RawMessage{"recipe": nil}}
}

// field returns the zero value for a field that is missing or has another type.
func field[T any](r *record, key string) (value T) {
	if data := r.fields[key]; data != nil {
		_ = json.Unmarshal(data, &value)
	}
	return value
}

// with returns a copy with these changes. A nil value removes its field.
func (r *record) with(changes map[string]any) *record {
	changed := *r
	changed.fields = make(map[string]json.RawMessage, len(r.fields)+len(changes))
	maps.Copy(changed.fields, r.fields)
	for key, value := range changes {
		if value == nil {
			delete(changed.fields, key)
		} else {
			changed.fields[key], _ = json.Marshal(value)
		}
	}
	return &changed
}

// encode writes the recipe first, by which the servers recognize a record.
func (r *record) encode() []byte {
	// json.Marshal would validate every value again, on each handover.
	data := fmt.Appendf(make([]byte, 0, 512), `{"recipe":%q`, r.recipe)
	for _, key := range slices.Sorted(maps.Keys(r.fields)) {
		if key == "recipe" {
			continue
		}
		quoted, _ := json.Marshal(key)
		data = append(append(data, ','), quoted...)
		data = append(append(data, ':'), r.fields[key]...)
	}
	return append(data, '}')
}

func (r *record) exists() bool { return len(r.fields) > 0 }

// holder returns the znode of the holder that has not released, or an empty string.
func (r *record) holder() string {
	if field[bool](r, "released") {
		return ""
	}
	return field[string](r, "node")
}

func (r *record) token() int64 { return cmp.Or(field[int64](r, "token"), r.mzxid) }

func (r *record) request() string {
	if notes := field[tenureNotes](r, "tenure"); notes.Node == r.holder() {
		return notes.Request
	}
	return ""
}

// admits returns true if a contender created at czxid may start work before it is recorded.
func (r *record) admits(czxid int64) bool {
	isFree := r.exists() && r.holder() == "" && !field[bool](r, "hasLockDelay")
	return r.recipe == recipeLock && isFree && r.mzxid < czxid
}

func (r *record) hasRelease(token int64) bool {
	return slices.Contains(field[[]int64](r, "releasedTokens"), token)
}

// granted names a holder. If token is 0, the token is the zxid of the write.
func (r *record) granted(node, identity string, timeout time.Duration, token int64) *record {
	transitions := field[uint64](r, "leaderTransitions")
	if field[string](r, "node") != "" && field[string](r, "holderIdentity") != identity {
		transitions++
	}
	changes := map[string]any{
		"node": node, "holderIdentity": identity, "released": false, "leaderTransitions": transitions,
		"leaseDurationSeconds": int64(math.Ceil(timeout.Seconds())), "acquireTime": wallTime(), "renewTime": wallTime(),
		"token": nil, "value": nil, "handingOverTo": nil, "reason": nil, "tenure": nil,
	}
	if token != 0 {
		changes["token"] = token
	}
	if r.recipe == recipeElection {
		changes["tenure"] = tenureNotes{Node: node}
	}
	return r.with(changes)
}

func (r *record) released(token int64, cause, reason string) *record {
	tokens := append(field[[]int64](r, "releasedTokens"), token)
	return r.with(map[string]any{
		"released": true, "token": token, "reason": reason, "releasedTokens": tokens[max(0, len(tokens)-releasesMax):],
		"tenure": tenureNotes{Node: r.holder(), Cause: cause}, "renewTime": wallTime(),
	})
}

func wallTime() string { return time.Now().UTC().Format("2006-01-02T15:04:05.000000Z") }
