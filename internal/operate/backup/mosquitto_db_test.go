package backup

import (
	"bytes"
	"encoding/binary"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/parsertest"
)

// sample is what mosquitto 2.0.11 has written in TestClientsContinue; UPDATE=1 writes it anew.
const sample = "testdata/mosquitto.db"

func readSample(t testing.TB) []byte {
	t.Helper()
	data, err := os.ReadFile(sample)
	require.NoError(t, err)
	return data
}

// summary converts a database, and checks the backup.
func summary(t *testing.T, db *MosquittoDB, o MosquittoOptions) Summary {
	t.Helper()
	var file bytes.Buffer
	require.NoError(t, db.WriteBackup(&file, o))
	s, err := Check(t.Context(), &file, nil)
	require.NoError(t, err)
	return s
}

// rewrite returns a database in which change has replaced each chunk.
func rewrite(data []byte, change func(kind uint32, chunk []byte) []byte) []byte {
	out := slices.Clone(data[:headerSize])
	for f := (fields{rest: data[headerSize:]}); len(f.rest) > 0; {
		kind := f.uint32()
		chunk := change(kind, slices.Clone(f.bytes(f.uint32())))
		out = binary.BigEndian.AppendUint32(out, kind)
		out = binary.BigEndian.AppendUint32(out, uint32(len(chunk)))
		out = append(out, chunk...)
	}
	return out
}

func TestOtherMachines(t *testing.T) {
	want, err := parse(readSample(t))
	require.NoError(t, err)
	for name, change := range map[string]func(uint32, []byte) []byte{
		"big-endian": func(kind uint32, chunk []byte) []byte {
			if kind != chunkSubscription {
				slices.Reverse(chunk[:8])
			}
			if kind == chunkMessage {
				slices.Reverse(chunk[8:16])
			}
			return chunk
		},
		"without padding": func(kind uint32, chunk []byte) []byte {
			if kind == chunkClient {
				return slices.Delete(chunk, 20, 24)
			}
			return chunk
		},
	} {
		got, err := parse(rewrite(readSample(t), change))
		require.NoError(t, err, name)
		require.Equal(t, want.clients, got.clients, name)
	}
}

func TestOwnersExpiryAndBridges(t *testing.T) {
	db, err := parse(readSample(t))
	require.NoError(t, err)
	db.byID["away"].expires = 1<<32 + 1000
	db.byID["sender"].expires = 1 << 32
	s := summary(t, db, MosquittoOptions{
		Now: time.Unix(1<<32, 0), Owned: true, SessionExpiry: 1500,
		Bridges: map[string]string{"busy": "hub"},
	})
	require.Equal(t, []int{2, 1, 1}, []int{s.Sessions, s.Subscriptions, s.Retained})
	away, bridge := db.byID["away"], db.byID["busy"]
	require.Equal(t, "away-user", away.Creator.Name)
	require.EqualValues(t, 1<<32-500, away.DisconnectedAt)
	require.Len(t, away.Entries, 3, "one has expired")
	require.Equal(t, "$shoal/bridge/hub", bridge.ClientID)
	require.Len(t, bridge.Entries, 2, "one has expired, and the other broker has one")
}

func TestDamage(t *testing.T) {
	data := readSample(t)
	older := slices.Clone(data)
	older[headerSize-1] = 5
	for want, file := range map[string][]byte{
		"it is empty": nil, "no database": []byte("listener 1883\nallow_anonymous true\n"),
		"format 5": older, "cut off": data[:len(data)-1],
		"unknown kind 0": slices.Concat(data, make([]byte, 8)),
		"too short":      rewrite(data, func(_ uint32, chunk []byte) []byte { return chunk[:4] }),
	} {
		_, err := parse(file)
		require.ErrorContains(t, err, want)
	}
	db, err := parse(bytes.Replace(data, []byte("t/2"), []byte("t/+"), 1))
	require.NoError(t, err)
	require.Equal(t, 1, db.SkippedCount)
	require.Contains(t, db.Skipped[0], `"t/+"`)
}

// Whatever is accepted becomes a valid backup.
func FuzzDB(f *testing.F) {
	f.Add(readSample(f))
	limits := parsertest.Limits{Fixed: 8 << 20, PerByte: 100, Variants: 50}
	f.Fuzz(func(t *testing.T, data []byte) {
		limits.Check(t, data, func(data []byte) {
			if db, err := parse(data); err == nil {
				summary(t, db, MosquittoOptions{Now: time.Unix(1e9, 0), Owned: true})
			}
		})
	})
}
