//go:build !unix

package behaviour_test

import "time"

func processorTime() time.Duration { return 0 }
