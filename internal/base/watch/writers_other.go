//go:build !linux

package watch

import "time"

// afterWrite is how long a file that is written in place must stay unchanged. It is long, because
// these systems do not report that a file is closed.
const afterWrite = 5 * time.Second

type writers struct{}

func watchWriters([]string) (*writers, error) { return new(writers), nil }

func (*writers) poll() bool      { return false }
func (*writers) isAnyOpen() bool { return false }
func (*writers) close()          {}
