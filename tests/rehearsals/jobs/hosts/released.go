package main

import quorate "quorate/sdk/go"

// newOptions replaces current.go for a release that cannot catch up.
func newOptions() []quorate.Option { return nil }
