//go:build integration

package main

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPointsKeepTheLineNumbers(t *testing.T) {
	p := points{"a point of another file"}
	got, err := p.addTo("a.go", []byte(`package a
func f() {
	mu.Lock()
	mu.Unlock() // a comment
	defer other.RUnlock()
}`))
	require.NoError(t, err)
	require.Equal(t, `package a
func f() { pauseAt(1);
	pauseAt(2); mu.Lock()
	mu.Unlock(); pauseAt(3) // a comment
	defer other.RUnlock()
}`, string(got))
	require.Equal(t, points{"a.go:2 f", "a.go:3 f locks", "a.go:4 f has unlocked"}, p[1:])
}

// The overlay relies on names in the root package and in Go's runtime.
func TestOverlayFindsWhatItChanges(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, run(t.Context(), "../../../../..", dir))
	added, err := os.ReadFile(filepath.Join(dir, "pausepoints-sleeper.go.txt"))
	require.NoError(t, err)
	named := regexp.MustCompile("pauseNamed\\(`\\^(.*)\\$`\\)").FindAllStringSubmatch(sleeper, -1)
	require.Len(t, named, 2)
	for _, m := range named {
		require.True(t, regexp.MustCompile(`"`+m[1]+`"`).Match(added), "no point %s", m[1])
	}
	require.FileExists(t, filepath.Join(dir, "engine-pausepoints.go.txt"))
	require.ErrorContains(t, run(t.Context(), t.TempDir(), dir), "root of the module")
}
