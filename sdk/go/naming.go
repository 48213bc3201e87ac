package quorate

// The names of contenders, in this library and in others. No I/O.

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

const (
	patternLock       = "lock-"
	patternLatch      = "latch-"
	patternKazoo      = "__lock__"
	patternJavaRecipe = "x-"
	// Without a pattern of its own, a contender has a companion, which kazoo waits for.
	patternDefault  = ""
	companionEnding = "kazoo-" + patternKazoo
	markDigits      = 32
	keyDigits       = 10
)

// patterns precede the sequence number. Locks and elections both use those without a recipe.
var patterns = []struct{ text, recipe string }{
	{patternLock, ""}, {patternKazoo, ""}, {patternLatch, recipeElection}, {"lease-", "semaphore"},
	{"__rlock__", "read-write-lock"}, {"__READ__", "read-write-lock"}, {"__WRIT__", "read-write-lock"},
}

type child struct {
	number int64
	name   string
	// pattern is empty for a child of an unknown library, which is a contender only if it is ephemeral.
	pattern, recipe string
}

// newMark returns the unique start of a contender's name. Half of its digits are a digest of the identity, so that a holder
// can name a successor that it has met before without reading its znode.
func newMark(identity string) string {
	var random [markDigits / 4]byte
	_, _ = rand.Read(random[:])
	return "_c_" + digest(identity) + hex.EncodeToString(random[:]) + "-"
}

func digest(identity string) string {
	sum := sha256.Sum256([]byte(identity))
	return hex.EncodeToString(sum[:markDigits/4])
}

// mark is empty unless Quorate or go-zookeeper has named the child.
func (c child) mark() string {
	rest, isMarked := strings.CutPrefix(c.name, "_c_")
	if mark, _, _ := strings.Cut(rest, "-"); isMarked && isMark(mark) {
		return mark
	}
	return ""
}

func isMark(text string) bool {
	return len(text) == markDigits && strings.Trim(text, "0123456789abcdefABCDEF") == ""
}

// key returns the number by which Curator's LeaderLatch sorts the child, or -1 if it has none.
func (c child) key() int64 {
	at := strings.LastIndex(c.name, patternLatch)
	if start := at + len(patternLatch); at >= 0 && len(c.name) >= start+keyDigits {
		if key, err := strconv.ParseUint(c.name[start:start+keyDigits], 10, 63); err == nil {
			return int64(key)
		}
	}
	return -1
}

// highestKey ignores a key that exceeds its child's number. That candidate never leads, and copying its key would make
// every other candidate join again.
func highestKey(queue []child) (highest int64) {
	for _, it := range queue {
		if key := it.key(); key <= it.number {
			highest = max(highest, key)
		}
	}
	return highest
}

// isInLatchOrder returns true if a LeaderLatch sorts the candidate behind those ahead of it, and before all later children.
func (c child) isInLatchOrder(ahead []child) bool {
	return highestKey(ahead) <= c.key() && c.key() <= c.number
}

func (c child) isCompanion() bool {
	return c.mark() != "" && c.pattern == patternKazoo && strings.HasPrefix(c.name, "_c_"+c.mark()+"-"+companionEnding)
}

// parseChild returns false for a name without a sequence number.
func parseChild(name string) (child, bool) {
	digits := min(len(name)-len(strings.TrimRight(name, "0123456789")), 10)
	if digits < 9 {
		return child{}, false
	}
	head := name[:len(name)-digits]
	number, _ := strconv.ParseInt(name[len(head):], 10, 64)
	// A number that has overflowed has a sign.
	for _, head := range []string{head, strings.TrimSuffix(head, "-")} {
		for _, it := range patterns {
			if before, isFound := strings.CutSuffix(head, it.text); isFound && (it.text[0] == '_' || !endsWithLetter(before)) {
				return child{number, name, it.text, it.recipe}, true
			}
		}
	}
	return child{number: number, name: name}, true
}

// isContender returns true for the name of a contender in a library that the layout knows.
func isContender(name string) bool {
	it, isNumbered := parseChild(name)
	return isNumbered && (it.pattern != "" || it.mark() != "" || strings.HasPrefix(name, patternJavaRecipe))
}

func endsWithLetter(text string) bool {
	if text == "" {
		return false
	}
	last := text[len(text)-1]
	return 'a' <= last && last <= 'z' || 'A' <= last && last <= 'Z'
}

// isAmbiguous returns true for a child that matters only if it is ephemeral. Otherwise, it may be a nested lock.
func isAmbiguous(name string) bool {
	it, isNumbered := parseChild(name)
	return isNumbered && it.pattern == "" || isMark(name)
}

// queueOf returns the numbered children in order, except companions. It fails if a child belongs to another recipe.
func queueOf(path string, names []string, r *record) ([]child, error) {
	queue := make([]child, 0, len(names))
	for _, name := range names {
		if name == "leases" || name == "lease_holder" || isMark(name) {
			return nil, incompatible(path, "is used by a semaphore or lease (its child "+name+")")
		}
		it, isNumbered := parseChild(name)
		if !isNumbered || it.isCompanion() {
			continue
		}
		// A misplaced Quorate contender withdraws when it finds the record, so it is only waited for.
		if it.recipe != "" && it.recipe != r.recipe && !(r.exists() && it.mark() != "") {
			return nil, incompatible(path, "is used by the recipe "+it.recipe+" (its child "+name+")")
		}
		queue = append(queue, it)
	}
	slices.SortFunc(queue, func(a, b child) int { return cmp.Or(cmp.Compare(a.number, b.number), cmp.Compare(a.name, b.name)) })
	return queue, nil
}

// optionOf has the option that selects each explicit pattern.
var optionOf = map[string]string{
	patternLock: "WithSelectorNames", patternKazoo: "WithKazooNames", patternJavaRecipe: "WithJavaRecipeNames",
}

// mayIgnore returns true if this contender may not wait for one with the given pattern.
func (c child) mayIgnore(pattern string) bool {
	isForeign := c.mark() == ""
	switch {
	case pattern == patternDefault || c.pattern == pattern:
		return false
	case c.pattern == patternLock:
		// go-zookeeper marks its names as Quorate does, except for a key, and also understands kazoo's.
		return isForeign || pattern != patternKazoo && c.key() < 0
	case c.pattern == patternKazoo || c.pattern == patternLatch:
		return isForeign
	}
	return strings.HasPrefix(c.name, patternJavaRecipe) && pattern == patternKazoo
}

// prefixesOf returns the names to which the server appends sequence numbers: the contender's, and then any companion's.
func prefixesOf(mark, recipe, pattern string, session, key int64) []string {
	switch {
	case pattern == patternJavaRecipe:
		return []string{fmt.Sprintf("%s%s%d-", mark, pattern, session)}
	case pattern != patternDefault:
		return []string{mark + pattern}
	case recipe == recipeElection:
		return []string{fmt.Sprintf("%s%s%0*d-%s", mark, patternLatch, keyDigits, key, patternLock), mark + companionEnding}
	}
	return []string{mark + patternLock, mark + companionEnding}
}
