// Package rules is the job contract as pure functions, without a clock or I/O.
//
// It repeats recipes/src/job/rules, which is the reference, and replays the vectors in sdk/jobs-v1.json.
package rules

// Orders the names of periods, and reads the numbers in them.

import (
	"cmp"
	"strconv"
	"strings"
)

// compare orders names as text, but embedded numbers by value: 2026-W9 equals 2026-W09, and precedes 2026-W10.
func compare(one, other string) int {
	for one != "" && other != "" {
		number, rest := cutNumber(one)
		otherNumber, otherRest := cutNumber(other)
		order := cmp.Or(cmp.Compare(len(number), len(otherNumber)), cmp.Compare(number, otherNumber))
		if len(rest) == len(one) || len(otherRest) == len(other) {
			order, rest, otherRest = cmp.Compare(one[0], other[0]), one[1:], other[1:]
		}
		if order != 0 {
			return order
		}
		one, other = rest, otherRest
	}
	return cmp.Compare(len(one), len(other))
}

// cutNumber returns the leading digits without leading zeros, and the text after them.
func cutNumber(text string) (number, rest string) {
	rest = strings.TrimLeftFunc(text, isDigit)
	return strings.TrimLeft(text[:len(text)-len(rest)], "0"), rest
}

func isDigit(r rune) bool { return '0' <= r && r <= '9' }

// numbers returns the numbers in name, or none if one has more than four significant digits.
func numbers(name string) (all []int64) {
	for digits := range strings.FieldsFuncSeq(name, func(r rune) bool { return !isDigit(r) }) {
		value, err := strconv.ParseInt(digits, 10, 64)
		if err != nil || value > 9999 {
			return nil
		}
		all = append(all, value)
	}
	return all
}
