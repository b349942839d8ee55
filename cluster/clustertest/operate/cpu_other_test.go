//go:build !unix

package operate_test

import "time"

func processorTime() time.Duration { return 0 }
