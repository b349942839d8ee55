package kv

import (
	"context"
	"strconv"
)

// roomKey is the key in SpaceCluster whose value is the space that the queues may still use, in
// decimal digits. limits.Backlog keeps it there over a restart.
const roomKey = "room"

// RoomOp returns the Op that stores that space.
func RoomOp(bytes int64) Op {
	return Op{Space: SpaceCluster, Key: []byte(roomKey), Value: strconv.AppendInt(nil, bytes, 10)}
}

// ReadRoom returns the argument of the last RoomOp, or 0 if there is none.
func ReadRoom(ctx context.Context, store Storage) (bytes int64, err error) {
	err = store.Scan(ctx, SpaceCluster, []byte(roomKey), func(key, value []byte) error {
		if string(key) == roomKey {
			bytes, _ = strconv.ParseInt(string(value), 10, 64) // the broker can do without it
		}
		return nil
	})
	return bytes, err
}
