package backlog

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/store/kv"
)

// disks is the Store of a node with a disk, or with isReplicated false, of a broker in memory.
type disks struct {
	isReplicated bool
	bytes        int64
}

func (*disks) Writer() *kv.Writer       { return nil }
func (*disks) IsSharded() bool          { return false }
func (*disks) Pages() bool              { return true }
func (d *disks) IsReplicated() bool     { return d.isReplicated }
func (d *disks) ReplicatedBytes() int64 { return d.bytes }
func (d *disks) QueuedBytes() int64     { return d.bytes }

func TestHandlersHaveAReserveUnlessADiskIsFull(t *testing.T) {
	l := New(new(disks), 1000)
	l.AddPaged(999)
	require.False(t, l.IsReached())
	l.AddPaged(1)
	require.True(t, l.IsReached())
	require.True(t, l.HasReserve(1))
	l.SetDiskLimit(900)
	require.False(t, l.HasReserve(1))
	l.AddPaged(-101)
	require.False(t, l.IsReached())
}

func TestQueueHasAThirdOfTheFreeRoom(t *testing.T) {
	require.Equal(t, 10<<20, New(new(disks), 30<<20).QueueRoom())
	require.Equal(t, LeastRoom, New(new(disks), 1000).QueueRoom())

	l := New(&disks{isReplicated: true, bytes: 6 << 20}, 30<<20)
	require.Greater(t, l.QueueRoom(), 30<<20, "before the first look at the disks")
	l = New(&disks{isReplicated: true, bytes: 6 << 20}, 30<<20)
	l.SetDiskRoom(1 << 30)
	require.Equal(t, 8<<20, l.QueueRoom())
}
