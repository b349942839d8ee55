//go:build !linux

package watch

import "os"

// writers knows nothing, because these systems do not report that a file is closed.
type writers struct{}

func watchWriters([]string) *writers { return new(writers) }

func (*writers) update()                    {}
func (*writers) stateOf(string) writerState { return unknown }
func (*writers) forgetFinished()            {}
func (*writers) close()                     {}

// stat returns nil if the file is missing.
func stat(path string) os.FileInfo {
	info, err := os.Stat(path)
	if err != nil {
		return nil
	}
	return info
}

func hasSameChangeTime(_, _ os.FileInfo) bool { return true }
