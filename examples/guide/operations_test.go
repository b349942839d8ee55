package guide

import (
	"context"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
)

// quoted returns the texts in backquotes in the first column of the tables on a page, from a heading
// on.
func quoted(t *testing.T, page, heading string) (found []string) {
	t.Helper()
	text, err := os.ReadFile("../../docs/" + page) //nolint:gosec // of this repository
	require.NoError(t, err)
	_, rest, _ := strings.Cut(string(text), heading)
	for _, m := range regexp.MustCompile("(?m)^\\| `([^|]+)` \\|").FindAllStringSubmatch(rest, -1) {
		found = append(found, strings.Split(m[1], "`, `")...)
	}
	require.NotEmpty(t, found)
	return found
}

// The source code has all log messages that the page on operations explains.
func TestLogLinesOfTheGuide(t *testing.T) {
	var sources strings.Builder
	root := os.DirFS("../..")
	require.NoError(t, fs.WalkDir(root, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := fs.ReadFile(root, path)
		sources.Write(text)
		return err
	}))
	for _, line := range quoted(t, "operations.md", "## Log messages that need an action") {
		if !strings.Contains(sources.String(), `"`+line) {
			t.Errorf("nothing logs %q", line)
		}
	}
}

// The page on $SYS has all topics, and no other.
func TestSysTopicsOfTheGuide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		time.Sleep(time.Minute) // the averages come with the first interval
		sub, err := c.Node(0).Broker().Subscribe(t.Context(), []string{"$SYS/#"},
			shoal.SubscribeOptions{})
		require.NoError(t, err)
		defer func() { require.NoError(t, sub.Close()) }()
		var there []string
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for m, err := range sub.All(ctx) {
			if err == nil {
				there = append(there, strings.TrimPrefix(m.TopicName, "$SYS/broker/"))
			}
		}
		average := regexp.MustCompile(`/(1|5|15)min$`)
		for i := range there {
			there[i] = average.ReplaceAllString(there[i], "/…min")
		}
		slices.Sort(there)
		listed := quoted(t, "monitoring.md", "## The topics of $SYS")
		slices.Sort(listed)
		require.Equal(t, slices.Compact(there), listed)
	})
}
