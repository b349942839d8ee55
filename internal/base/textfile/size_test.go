package textfile

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNumbersOfBytes(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "100": 100, "100B": 100, "512MiB": 512 << 20, "2GiB": 2 << 30, "1KiB": 1024,
		"3TiB": 3 << 40, "1MB": 1e6, "64 mb": 64e6, "1Mi": 1 << 20, "1.5GiB": 3 << 29, "2G": 2e9,
	} {
		got, err := Size(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
	}
	for _, text := range []string{
		"", "auto", "-1", "1,5GB", "1.5", "x", "1iB", "9999999999TiB",
		"GiB",
	} {
		_, err := Size(text)
		require.Error(t, err, text)
	}
}
