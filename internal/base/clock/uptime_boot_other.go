//go:build !linux

package clock

import "time"

// sinceBoot returns false, because the standard library cannot ask these systems.
func sinceBoot() (_ time.Duration, ok bool) { return 0, false }
