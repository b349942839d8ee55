package limits

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/store/kv"
)

// disks is the BacklogStore of a node with a disk, or with isReplicated false, of a broker in memory.
type disks struct {
	isReplicated bool
	bytes        int64
}

func (*disks) Writer() *kv.Writer              { return nil }
func (*disks) IsSharded() bool                 { return false }
func (*disks) Pages() bool                     { return true }
func (d *disks) IsReplicated() bool            { return d.isReplicated }
func (d *disks) ReplicatedBytes() (_, _ int64) { return d.bytes, 0 }
func (d *disks) QueuedBytes() int64            { return d.bytes }

func TestHandlersHaveAReserveUnlessADiskIsFull(t *testing.T) {
	l := NewBacklog(new(disks), 1000)
	l.AddPaged(999, 0)
	require.False(t, l.IsReached())
	l.AddPaged(1, 0)
	require.True(t, l.IsReached())
	require.True(t, l.HasReserve(1))
	l.SetDiskLimit(900)
	require.False(t, l.HasReserve(1))
	l.AddPaged(-101, 0)
	require.False(t, l.IsReached())
}

func TestQueueHasAThirdOfTheFreeRoom(t *testing.T) {
	require.Equal(t, 10<<20, NewBacklog(new(disks), 30<<20).QueueRoom(""))
	require.Equal(t, MinCapacity, NewBacklog(new(disks), 1000).QueueRoom(""))

	l := NewBacklog(&disks{isReplicated: true, bytes: 6 << 20}, 0)
	l.room.Resume(0, 6<<20)
	require.Equal(t, unlimitedBacklog, l.QueueRoom(""), "before the first look at the disks")
	l.SetDisks(Disks{Free: notToldYet, RoomElsewhere: math.MaxInt64})
	require.Equal(t, unlimitedBacklog, l.QueueRoom(""))
	l.SetDisks(Disks{Free: 1 << 40, RoomElsewhere: 30 << 20})
	require.Equal(t, 10<<20, l.QueueRoom(""))
	require.Equal(t, 8<<20, NewBacklog(&disks{isReplicated: true, bytes: 6 << 20}, 30<<20).QueueRoom(""))
}
