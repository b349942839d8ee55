package table

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func sampleWrite() *Write {
	return &Write{Table: "t", Limit: 701, NoRoom: true, Changes: []Change{
		{Key: "put", Value: []byte("value"), Version: 702},
		{Key: "empty", Value: []byte{}, Version: AnyVersion},
		{Key: "delete", Version: 703},
	}}
}

func TestFormat(t *testing.T) {
	formattest.Full(t, &sampleWrite().Changes[0])
	formattest.Check(t, func(f *formattest.File) {
		write := f.Bytes("write", sampleWrite().Append(nil))
		require.Equal(t, sampleWrite(), readWrite(codec.NewReader(write[1:])))
		sample := NewRecord(Key("t", "key"), []byte("value"), 704)
		restore := f.Bytes("restore", AppendRestore(nil, sample))
		var s State
		_, _, err := s.Apply(codec.NewReader(restore))
		require.NoError(t, err)
		require.Equal(t, sample, s.Get("t/key"))
		f.Bytes("stored record", s.Stored("t/key"))
		f.Bytes("stored counter", s.Stored(counterKey))
		f.Kinds("kinds of commands", "kindWrite", []byte{write[0], restore[0]})
	})
}

// No command panics, and the sums fit the records afterwards.
func FuzzApply(f *testing.F) {
	f.Add(sampleWrite().Append(nil))
	f.Add((&Write{Table: "t", Limit: 1000, Changes: []Change{{Key: "a", Value: []byte{1}}}}).Append(nil))
	f.Add(AppendRestore(nil, NewRecord("t/key", nil, 1)))
	f.Fuzz(func(t *testing.T, command []byte) {
		var s State
		for range 2 {
			_, _, _ = s.Apply(codec.NewReader(command))
		}
		records, bytes := s.Total()
		for _, r := range s.All() {
			if table, _ := r.Split(); table != "" {
				records, bytes = records-1, bytes-r.Size()
			}
		}
		require.Zero(t, records)
		require.Zero(t, bytes)
	})
}
