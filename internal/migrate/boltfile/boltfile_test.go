package boltfile

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
	"github.com/shoalmq/shoal/internal/store/kv/diskstore"
)

// The files that the releases have really written are opened in internal/dev/compattest.

const (
	page  = 4096
	chunk = 32000 // the part of a long key that names a bucket
)

// content has the values of a store, by Space and key.
type content map[string]map[string]string

// queues returns n values of a size, in ten Spaces.
func queues(n, size int) content {
	c := make(content)
	for q := range 10 {
		entries := make(map[string]string)
		for i := q; i < n; i += 10 {
			entries[fmt.Sprintf("%06d", i)] = fmt.Sprintf("value %0*d", size, i)
		}
		c[fmt.Sprint("q", q)] = entries
	}
	return c
}

// file returns c as release 0.3 has stored it.
func (c content) file(t *testing.T, backlog bool) []byte {
	t.Helper()
	path := filepath.Join(t.TempDir(), "db")
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true, PageSize: page})
	require.NoError(t, err)
	var size int64
	require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
		var names uint64
		for space, entries := range c {
			names += entrySum([]byte(space), nil)
			bucket, err := tx.CreateBucket([]byte(space))
			require.NoError(t, err)
			for key, value := range entries {
				put(t, bucket, []byte(key), []byte(value), backlog)
			}
		}
		if backlog {
			return nil
		}
		format, err := tx.CreateBucket(formatBucket)
		require.NoError(t, err)
		return format.SetSequence(names)
	}))
	require.NoError(t, db.Update(func(tx *bbolt.Tx) error { // both first pages have the data now
		size = tx.Size()
		return nil
	}))
	require.NoError(t, db.Close())
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	return data[:min(len(data), int(size)+2*page)]
}

func put(t *testing.T, bucket *bbolt.Bucket, key, value []byte, backlog bool) {
	if backlog {
		value = binary.BigEndian.AppendUint32(value, checksum(key, value))
	} else {
		require.NoError(t, bucket.SetSequence(bucket.Sequence()+entrySum(key, value)))
	}
	for ; len(key) >= chunk; key = append([]byte{0}, key[chunk:]...) {
		inner, err := bucket.CreateBucketIfNotExists(key[:chunk])
		require.NoError(t, err)
		bucket = inner
	}
	require.NoError(t, bucket.Put(key, value))
}

func config(path string) diskstore.Config {
	return diskstore.Config{
		Path: path, NoSync: true, Reserve: diskspace.New(path, diskspace.Sizes{OneIn: 1}),
	}
}

// at returns the Config for a file in a new directory.
func at(t *testing.T, file []byte) diskstore.Config {
	t.Helper()
	path := filepath.Join(t.TempDir(), "db")
	require.NoError(t, os.WriteFile(path, file, 0o600))
	return config(path)
}

// requireOpens opens a store, which must have c, and nothing beside it.
func (c content) requireOpens(t *testing.T, cfg diskstore.Config) {
	t.Helper()
	s, err := OpenStore(t.Context(), cfg)
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	for space, want := range c {
		got := make(map[string]string)
		require.NoError(t, s.Scan(t.Context(), space, nil, func(key, value []byte) error {
			got[string(key)] = string(value)
			return nil
		}))
		require.True(t, maps.Equal(want, got), "%s has %d of %d entries", space, len(got), len(want))
	}
	path := diskstore.Resolve(cfg.Path)
	require.DirExists(t, path)
	beside, err := filepath.Glob(path + "?*")
	require.NoError(t, err)
	require.Empty(t, beside)
}

// requireRefused opens a file, which must fail and leave only the unchanged file.
func requireRefused(ctx context.Context, t *testing.T, cfg diskstore.Config, file []byte) error {
	t.Helper()
	_, refusal := OpenStore(ctx, cfg)
	require.Error(t, refusal)
	after, err := os.ReadFile(cfg.Path)
	require.NoError(t, err)
	require.True(t, bytes.Equal(file, after), "the file has changed")
	beside, err := filepath.Glob(cfg.Path + "?*")
	require.NoError(t, err)
	require.Empty(t, beside)
	return refusal
}

func TestFileIsConvertedWhenItOpens(t *testing.T) {
	for _, backlog := range []bool{false, true} {
		c := queues(3000, 1000)
		c["q0"]["empty"] = ""
		c["q0"][strings.Repeat("k", 70000)] = "long"
		c["q0"][strings.Repeat("k", 32000)] = "without a rest"
		cfg := at(t, c.file(t, backlog))
		cfg.Backlog = backlog
		link := filepath.Join(t.TempDir(), "link")
		require.NoError(t, os.Symlink(cfg.Path, link))
		cfg.Path = link
		c.requireOpens(t, cfg)
		c.requireOpens(t, cfg)
	}
}

// The directory is as a crash leaves it at each step of a conversion.
func TestCrashDuringAConversion(t *testing.T) {
	c := queues(1000, 1000)
	file := c.file(t, false)
	whole := at(t, file)
	c.requireOpens(t, whole)
	part := at(t, queues(10, 1).file(t, false))
	queues(10, 1).requireOpens(t, part)

	for step, left := range map[string]struct{ file, directory, copyOf string }{
		"during the copy":       {"db", "db.new123", part.Path},
		"after the copy":        {"db", "db.new123", whole.Path},
		"between the two names": {"db.converted", "db.new123", whole.Path},
		"during the next copy":  {"db.converted", "db.new123", part.Path},
		"before the deletion":   {"db.converted", "db", whole.Path},
	} {
		t.Run(step, func(t *testing.T) {
			dir := t.TempDir()
			require.NoError(t, os.WriteFile(filepath.Join(dir, left.file), file, 0o600))
			require.NoError(t, os.CopyFS(filepath.Join(dir, left.directory), os.DirFS(left.copyOf)))
			c.requireOpens(t, config(filepath.Join(dir, "db")))
		})
	}
}

// The disk fails from each of the conversion's operations on, and works at the next start.
func TestConversionThatFailsLosesNothing(t *testing.T) {
	c := queues(1200, 1000)
	file := c.file(t, false)
	for good := int64(0); ; good += 1 + good/4 {
		cfg := at(t, file)
		var done atomic.Int64
		faulty := cfg
		faulty.FS = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(errorfs.Op) error {
			if done.Add(1) > good {
				return syscall.EIO
			}
			return nil
		}))
		s, err := OpenStore(t.Context(), faulty)
		if err == nil {
			_ = s.Close() // the disk may have failed by now
		}
		c.requireOpens(t, cfg)
		if err == nil {
			require.Greater(t, good, int64(20))
			return
		}
	}
}

func TestConversionEndsWithItsContext(t *testing.T) {
	file := queues(3000, 1000).file(t, false)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, requireRefused(ctx, t, at(t, file), file), context.Canceled)
}

func TestFileInUseIsNotConverted(t *testing.T) {
	file := queues(10, 1).file(t, false)
	cfg := at(t, file)
	db, err := bbolt.Open(cfg.Path, 0, nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	require.ErrorIs(t, requireRefused(t.Context(), t, cfg, file), diskstore.ErrLocked)
}

func TestChangedValueIsFound(t *testing.T) {
	for _, backlog := range []bool{false, true} {
		file := bytes.Replace(queues(100, 1000).file(t, backlog), []byte("value"), []byte("VALUE"), 1)
		cfg := at(t, file)
		cfg.Backlog = backlog
		require.ErrorIs(t, requireRefused(t.Context(), t, cfg, file), diskstore.ErrDamaged)
	}
}

// A damaged file is refused or opens whole, and never causes a panic or a deadlock.
func TestDamagedFile(t *testing.T) {
	c := queues(5000, 100)
	good := c.file(t, false)
	ones := func(b []byte) { copy(b, bytes.Repeat([]byte{0xff}, len(b))) }
	damages := map[string]func(b []byte) []byte{
		"empty":          func(b []byte) []byte { return nil },
		"a byte":         func(b []byte) []byte { return b[:1] },
		"half":           func(b []byte) []byte { return b[:len(b)/2] },
		"two pages":      func(b []byte) []byte { return b[:2*page] },
		"no meta pages":  func(b []byte) []byte { clear(b[:2*page]); return b },
		"zeros":          func(b []byte) []byte { clear(b[2*page:]); return b },
		"page of ones":   func(b []byte) []byte { ones(b[4*page : 6*page]); return b },
		"all ones":       func(b []byte) []byte { ones(b[2*page:]); return b },
		"shifted a byte": func(b []byte) []byte { copy(b[2*page+1:], b[2*page:]); return b },
	}
	for seed := range uint64(10) {
		damages[fmt.Sprint("random bytes ", seed)] = func(b []byte) []byte {
			r := rand.New(rand.NewPCG(seed, 0))
			for range 2000 {
				b[2*page+r.IntN(len(b)-2*page)] = byte(r.Uint32())
			}
			return b
		}
		damages[fmt.Sprint("page headers ", seed)] = func(b []byte) []byte {
			r := rand.New(rand.NewPCG(seed, 1))
			for at := 2 * page; at+16 <= len(b); at += page {
				b[at+r.IntN(16)] = byte(r.Uint32())
			}
			return b
		}
	}
	for name, damage := range damages {
		t.Run(name, func(t *testing.T) {
			file := damage(bytes.Clone(good))
			err := requireRefused(t.Context(), t, at(t, file), file)
			require.ErrorIs(t, err, diskstore.ErrDamaged)
			require.ErrorContains(t, err, advice)
		})
	}
}

// A file needs both of its first two pages, unless the loss is accepted.
func TestLossIsReportedWithAdvice(t *testing.T) {
	c := queues(10, 1)
	for n := range 2 {
		file := c.file(t, false)
		clear(file[n*page : (n+1)*page])
		cfg := at(t, file)
		err := requireRefused(t.Context(), t, cfg, file)
		require.ErrorIs(t, err, diskstore.ErrDamaged)
		require.ErrorContains(t, err, "the last commit may be missing")
		accepting := cfg
		accepting.AcceptLoss = true
		c.requireOpens(t, accepting)
		c.requireOpens(t, cfg)
	}
}
