package main

import (
	"os"

	quorate "quorate/sdk/go"
)

func newOptions() []quorate.Option {
	if os.Getenv("CATCH_UP") == "" {
		return nil
	}
	return []quorate.Option{quorate.WithCatchUp()}
}
