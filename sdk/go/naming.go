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
	markDigits        = 32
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

// queueOf returns the numbered children in order. It fails if a child belongs to another recipe.
func queueOf(path string, names []string, r *record) ([]child, error) {
	queue := make([]child, 0, len(names))
	for _, name := range names {
		if name == "leases" || name == "lease_holder" || isMark(name) {
			return nil, incompatible(path, "is used by a semaphore or lease (its child "+name+")")
		}
		it, isNumbered := parseChild(name)
		if !isNumbered {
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

// namingAdvice returns what to change if this contender may not wait for one with the given pattern, or else an empty string.
func (c child) namingAdvice(recipe, pattern string) string {
	if c.pattern == pattern {
		return ""
	}
	isForeign := c.mark() == ""
	remove := map[string]string{
		patternLock: "WithSelectorNames", patternKazoo: "WithKazooNames", patternJavaRecipe: "WithJavaRecipeNames",
	}[pattern]
	needsLockNames := false
	switch {
	case c.pattern == patternKazoo && isForeign:
		return "use WithKazooNames"
	case c.pattern == patternLatch && isForeign:
		return "remove " + remove
	case c.pattern == patternLock:
		// go-zookeeper marks its names as Quorate does, and also understands kazoo's.
		needsLockNames = isForeign || pattern != patternKazoo
	case strings.HasPrefix(c.name, patternJavaRecipe):
		needsLockNames = pattern != patternLock && pattern != patternJavaRecipe
	}
	switch {
	case !needsLockNames:
		return ""
	case recipe == recipeElection:
		return "use WithSelectorNames"
	}
	return "remove " + remove
}

// prefixOf returns the name to which the server appends the sequence number.
func prefixOf(mark, pattern string, session int64) string {
	if pattern == patternJavaRecipe {
		return fmt.Sprintf("%s%s%d-", mark, pattern, session)
	}
	return mark + pattern
}
