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

// In many countries, 25.000 is twenty-five thousand.
func TestPointThatMaySeparateThousands(t *testing.T) {
	for _, text := range []string{"25.000", "500.000", "1.500 kB", "1.024MiB", "2.000b"} {
		_, err := Size(text)
		require.ErrorContains(t, err, `"`+text+`" can be read in two ways`)
		_, err = Limit(text, true)
		require.ErrorContains(t, err, `"`+text+`" can be read in two ways`)
	}
	_, err := Limit("25.000", false)
	require.ErrorContains(t, err, "can be read in two ways")
	for text, want := range map[string]int64{
		"25.0": 25, "25.00": 25, "0.500MB": 500_000, "1.25kB": 1250, "1.1250kB": 1125,
		"1024.000": 1024, "25_000": 25_000,
	} {
		got, err := Size(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
	}
}
