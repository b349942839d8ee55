package formattest

import (
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Level is the level whose files the tests use. A test in cluster/internal/format requires that it
// is the newest level of the program.
const Level = 11

const advice = `New bytes need a new format level: see "Formats" in docs/contributing.md.`

// File has the committed samples of the package under test.
type File struct {
	t       testing.TB
	path    string
	values  map[string]string
	checked map[string]bool
}

// Check reads the file of the package and calls samples, which must check every line of it.
func Check(t testing.TB, samples func(f *File)) {
	t.Helper()
	f := &File{
		t: t, path: filepath.Join("testdata", "format", fmt.Sprintf("level-%d.txt", Level)),
		values: make(map[string]string), checked: make(map[string]bool),
	}
	text, err := os.ReadFile(f.path)
	if !errors.Is(err, fs.ErrNotExist) {
		require.NoError(t, err)
	}
	for line := range strings.Lines(string(text)) {
		name, value, _ := strings.Cut(strings.TrimRight(line, "\r\n"), ": ")
		require.NotContains(t, f.values, name, "%s has a name twice", f.path)
		f.values[name] = value
	}
	samples(f)
	for name := range f.values {
		if !f.checked[name] {
			t.Errorf("%s has %q, for which there is no sample any more. %s", f.path, name, advice)
		}
	}
}

// Bytes compares a sample with the committed bytes, and returns those for a decoder.
func (f *File) Bytes(name string, sample []byte) []byte {
	f.t.Helper()
	require.NotEmpty(f.t, sample, name)
	committed, err := hex.DecodeString(f.compare(name, hex.EncodeToString(sample)))
	require.NoError(f.t, err, name)
	return committed
}

// Text compares a sample that is mostly readable with the committed one.
func (f *File) Text(name, sample string) {
	f.t.Helper()
	f.compare(name, strconv.QuoteToASCII(sample))
}

// Op compares the space, key and value of a write to a store, and returns the committed value.
func (f *File) Op(name, space string, key, value []byte) []byte {
	f.t.Helper()
	f.Text(name+", space and key", space+" "+string(key))
	return f.Bytes(name, value)
}

func (f *File) compare(name, sample string) (committed string) {
	f.t.Helper()
	require.False(f.t, f.checked[name], "two samples have the name %q", name)
	f.checked[name] = true
	committed, found := f.values[name]
	switch {
	case found && committed != sample:
		f.t.Errorf("%q differs from %s. %s\ncommitted: %s\nnow:       %s", name, f.path, advice,
			committed, sample)
	case !found && os.Getenv("SHOAL_FORMAT_ADD") == "1":
		f.add(name, sample)
	case !found:
		f.t.Errorf("%s has no sample %q; SHOAL_FORMAT_ADD=1 adds it. %s", f.path, name, advice)
	}
	if !found {
		return sample
	}
	return committed
}

func (f *File) add(name, sample string) {
	require.NoError(f.t, os.MkdirAll(filepath.Dir(f.path), 0o750))
	out, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	require.NoError(f.t, err)
	_, err = fmt.Fprintf(out, "%s: %s\n", name, sample)
	require.NoError(f.t, errors.Join(err, out.Close()))
}

// Key turns the key of a store into the name of a sample. Of a long key it gives the start, the
// length and a checksum.
func Key(key []byte) string {
	if len(key) <= 32 {
		return fmt.Sprintf("%+q", key)
	}
	return fmt.Sprintf("%+q (%d bytes, CRC %08x)", key[:12], len(key), crc32.ChecksumIEEE(key))
}
