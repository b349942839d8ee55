// Package release says which version of Shoal a program has.
package release

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
)

// FormatLevel is the newest level of the stored and transmitted formats; see package format.
const FormatLevel = 11

// LevelError refuses stored data whose format level is later than FormatLevel.
type LevelError struct{ Level string }

func (e *LevelError) Error() string {
	return fmt.Sprintf("the stored data has format level %.20s, and this program supports levels up "+
		"to %d: start the release that has written it, or restore a backup from before the upgrade "+
		"into an empty store", e.Level, FormatLevel)
}

// Previous is the release before this one, and OldestLevel is its FormatLevel. A node forms a
// cluster with that release, and with no older one.
const (
	Previous    = "0.11"
	OldestLevel = 11
)

// Number is this release. A build that has no tag of its own reports it, together with its commit.
const Number = "0.11.0"

// version is set by the linker in packaging/dist.sh, so that a program and its package agree.
var version string

// Version returns the version of this module in the running program.
func Version() string { return findVersion() }

// findVersion runs once, because it parses the list of all modules.
var findVersion = sync.OnceValue(func() string {
	if version != "" {
		return version
	}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range append(info.Deps, &info.Main) {
			if m.Path == "github.com/shoalmq/shoal" {
				return fromModule(m.Version)
			}
		}
	}
	return fromModule("")
})

// fromModule returns the version for what the go command has recorded. In a repository without
// tags, that is v0.0.0 with the time and the hash of the commit.
func fromModule(recorded string) string {
	commit, isUntagged := strings.CutPrefix(recorded, "v0.0.0-")
	switch {
	case recorded == "", recorded == "(devel)", strings.HasPrefix(commit, "00010101"):
		return "v" + Number
	case isUntagged:
		return "v" + Number + "+git" + strings.NewReplacer("-", ".", "+", ".").Replace(commit)
	}
	return recorded
}

// Describe returns what the programs print as their version.
func Describe() string {
	return fmt.Sprintf("%s, %s, %s/%s, format level %d", Version(), runtime.Version(), runtime.GOOS,
		runtime.GOARCH, FormatLevel)
}
