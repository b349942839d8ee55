package unittest

import (
	"os"
	"os/exec"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/alone"
)

const mistake = "SHOAL_TEST_MISTAKE"

// What an earlier part of the run has left behind does not count.
func TestMeasurement(t *testing.T) {
	if os.Getenv(mistake) == "no Rerun" {
		alone.Heap(t)
	}
	var left []byte
	if os.Getenv("SHOAL_TEST_ALONE") == "" {
		left = make([]byte, 64<<20)
	}
	t.Run("a name with (signs)", func(t *testing.T) {
		if alone.Rerun(t) {
			return
		}
		if os.Getenv(mistake) == "failure" {
			t.Fatal("the planted failure")
		}
		require.Less(t, alone.Heap(t), int64(16<<20))
	})
	runtime.KeepAlive(left)
}

func TestMistakesFailTheTest(t *testing.T) {
	for name, want := range map[string]string{
		"failure": "the planted failure", "no Rerun": "begin the test with alone.Rerun",
	} {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestMeasurement$")
		cmd.Env = append(os.Environ(), mistake+"="+name)
		out, err := cmd.CombinedOutput()
		require.Error(t, err, name)
		require.Contains(t, string(out), want)
	}
}
