// Package compattest checks that this version is compatible with the released ones, which
// releases.txt lists. It uses only the public API and the programs.
//
// For each release, testdata/COMMIT holds:
//
//	api.zip.zst     the exported API, as apidiff writes it
//	settings.txt    the flags, configuration keys, HTTP routes and commands of the programs
//	exceptions.txt  the accepted incompatible changes, each below a comment with its reason
//	*.tar.zst       data sets that the release has stored; record.sh writes them
//	*backup.zst     backups that the release has taken
//
// docs/contributing.md says how to run the checks and how to add a release.
package compattest

import (
	_ "embed"
	"strings"
)

//go:embed releases.txt
var releases string

// Releases returns the released commits, oldest first.
func Releases() []string { return Lines(releases) }

// Lines returns the lines of text that are neither empty nor comments, which start with #.
func Lines(text string) (lines []string) {
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line != "" && !strings.HasPrefix(line, "#") {
			lines = append(lines, line)
		}
	}
	return lines
}
