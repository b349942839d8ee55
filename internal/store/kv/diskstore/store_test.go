package diskstore

import (
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

func config(path string) Config {
	return Config{
		Path: path, NoSync: true,
		Reserve: diskspace.New(path, diskspace.Sizes{Headroom: 64 << 20, OneIn: 8, Ballast: 16 << 20}),
	}
}

func opened(t *testing.T, cfg Config) *Store {
	t.Helper()
	s, err := openStore(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

func eventually(t *testing.T, cond func() bool, what string) {
	t.Helper()
	require.Eventually(t, cond, timelimit.Of(time.Minute), 5*time.Millisecond, what)
}

// model has what a store should have, by Space and key.
type model map[string]map[string]string

func (m model) commit(t *testing.T, s *Store, ops ...Op) {
	t.Helper()
	require.NoError(t, s.Commit(t.Context(), ops))
	for _, op := range ops {
		if m[op.Space] == nil || op.Key == nil {
			m[op.Space] = make(map[string]string)
		}
		delete(m[op.Space], string(op.Key))
		if op.Value != nil {
			m[op.Space][string(op.Key)] = string(op.Value)
		}
	}
}

func (m model) check(t *testing.T, s *Store) {
	t.Helper()
	for space, want := range m {
		got := make(map[string]string)
		require.NoError(t, s.Scan(t.Context(), space, nil, func(key, value []byte) error {
			got[string(key)] = string(value)
			return nil
		}))
		require.True(t, maps.Equal(want, got), "%.20s has %d of %d entries", space, len(got), len(want))
	}
}

const queues = 10

// fill adds values of 1 kB to the queues in turn.
func (m model) fill(t *testing.T, s *Store, megabytes int) {
	t.Helper()
	for n := 0; n < megabytes*1000; {
		var ops []Op
		for ; len(ops) < 100; n++ {
			ops = append(ops, Op{
				Space: fmt.Sprint("q", n%queues), Key: fmt.Appendf(nil, "%06d", n),
				Value: fmt.Appendf(nil, "%01000d", n),
			})
		}
		m.commit(t, s, ops...)
	}
}

func size(path string) (sum int64) {
	_ = filepath.Walk(path, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && (strings.HasSuffix(info.Name(), ".sst") || strings.HasSuffix(info.Name(), ".blob")) {
			sum += info.Size()
		}
		return nil
	})
	return sum
}

// The queues share their files, and one of them stays. The store is closed before it can reclaim.
func TestDeletedEntriesGiveTheirSpaceBack(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "db")
	m := make(model)
	s := opened(t, config(path))
	m.fill(t, s, 24)
	require.NoError(t, s.db.pebble.Flush())
	require.Greater(t, size(path), int64(24e6))
	s.stop()
	for q := 1; q < queues; q++ {
		space := fmt.Sprint("q", q)
		ops := []Op{{Space: space}}
		if q%2 == 0 {
			ops = nil
			for n := q; n < 24000; n += queues {
				ops = append(ops, Op{Space: space, Key: fmt.Appendf(nil, "%06d", n)})
			}
		}
		m.commit(t, s, ops...)
	}
	require.NoError(t, s.Close())
	s = opened(t, config(path))
	eventually(t, func() bool { return size(path) < 5.5e6 }, "at most twice what is left")
	m.check(t, s)
}

// Each file is deleted, cut and changed in turn. The store reports that, or has all its entries.
func TestDamageIsFound(t *testing.T) {
	t.Parallel()
	whole := filepath.Join(t.TempDir(), "db")
	m := make(model)
	cfg := config(whole)
	cfg.Reserve = diskspace.New(t.TempDir(), diskspace.Sizes{OneIn: 1}) // not to be copied
	s := opened(t, cfg)
	for i := range 30 {
		m.commit(t, s, Op{Space: "s", Key: fmt.Append(nil, i), Value: fmt.Appendf(nil, "%0200d", i)})
		if i == 9 || i == 19 {
			require.NoError(t, s.db.pebble.Flush())
		}
	}
	require.NoError(t, s.Close())
	files, err := os.ReadDir(whole)
	require.NoError(t, err)
	found := 0
	for _, f := range files {
		content, err := os.ReadFile(filepath.Join(whole, f.Name()))
		require.NoError(t, err)
		flipped := bytes.Clone(content)
		if len(content) > 0 {
			flipped[len(content)/2] ^= 1
		}
		for _, changed := range [][]byte{nil, content[:len(content)*4/5], flipped} {
			cfg.Path = filepath.Join(t.TempDir(), "db")
			require.NoError(t, os.CopyFS(cfg.Path, os.DirFS(whole)))
			name := filepath.Join(cfg.Path, f.Name())
			require.NoError(t, os.Remove(name))
			if changed != nil {
				require.NoError(t, os.WriteFile(name, changed, 0o600))
			}
			s, err := openStore(cfg)
			if err != nil {
				require.ErrorIs(t, err, ErrDamaged, f.Name())
				found++
				continue
			}
			m.check(t, s)
			require.NoError(t, s.Close())
		}
	}
	require.Greater(t, found, 15)
}

// pebble comes to damaged files of values on its own goroutines, when it gives space back.
func TestDamagedValuesDoNotEndTheProcess(t *testing.T) {
	longtest.Only(t, "it damages a large store")
	t.Parallel()
	for name, damage := range map[string]func(content []byte) []byte{
		"cut": func(content []byte) []byte { return content[:len(content)/2] },
		"zeros": func(content []byte) []byte {
			clear(content[:len(content)/2])
			return content
		},
		"deleted": func([]byte) []byte { return nil },
	} {
		t.Run(name, func(t *testing.T) {
			cfg := config(filepath.Join(t.TempDir(), "db"))
			cfg.Backlog = true // so that Open reads no values
			s := opened(t, cfg)
			make(model).fill(t, s, 1)
			require.NoError(t, s.db.pebble.Flush())
			require.NoError(t, s.Close())
			s = opened(t, cfg)
			files, err := filepath.Glob(filepath.Join(cfg.Path, "*.blob"))
			require.NoError(t, err)
			require.NotEmpty(t, files)
			for _, path := range files {
				content, err := os.ReadFile(path)
				require.NoError(t, err)
				require.NoError(t, os.Remove(path))
				content = damage(content)
				if content != nil {
					require.NoError(t, os.WriteFile(path, content, 0o600))
				}
			}
			for q := 1; q < queues; q++ {
				require.NoError(t, s.Commit(t.Context(), []Op{{Space: fmt.Sprint("q", q)}}))
			}
			s.db.garbage.Store(minGarbage)
			eventually(t, s.db.fs.damaged.Load, "the damage is found")
			err = s.Scan(t.Context(), "q0", nil, func(_, _ []byte) error { return nil })
			require.ErrorIs(t, err, ErrDamaged)
			m := make(model)
			m.commit(t, s, Op{Space: "new", Key: []byte("k"), Value: make([]byte, 1000)})
			m.check(t, s)
		})
	}
}

func TestFormat(t *testing.T) {
	path := filepath.Join(t.TempDir(), "store")
	s := opened(t, config(path))
	make(model).commit(t, s, Op{Space: "space", Key: []byte("key"), Value: []byte("value")},
		Op{Space: strings.Repeat("s", 2000), Key: []byte("k"), Value: []byte{}})
	formattest.Check(t, func(f *formattest.File) {
		f.Text("format of pebble", s.db.pebble.FormatMajorVersion().String())
		for _, name := range []string{formatFile, commitsFile} {
			content, err := os.ReadFile(filepath.Join(path, name))
			require.NoError(t, err)
			f.Bytes("file "+name, content)
		}
		require.NoError(t, each(s.db.pebble, nil, nil, func(it *pebble.Iterator) bool {
			f.Text(formattest.Key(it.Key()), string(it.Value()))
			return true
		}))
	})
}
