package limits

import (
	"cmp"
	"context"
	"slices"
)

// ClientQueue is a session, and the size that its queue had.
type ClientQueue struct {
	ClientID string
	Bytes    int64
	Messages int
	Oldest   int64 // when its first message arrived
}

// IsSmall is Size.IsSmall.
func (q ClientQueue) IsSmall(limit int64) bool {
	return Size{Len: q.Messages, Bytes: int(q.Bytes)}.IsSmall(limit)
}

// LongestOf returns the queue with the most bytes.
func LongestOf(queues []ClientQueue) (longest ClientQueue) {
	for _, q := range queues {
		if q.Bytes > longest.Bytes {
			longest = q
		}
	}
	return longest
}

// DropFunc drops messages from the queue of a client until they have some bytes together, and
// returns their bytes.
type DropFunc func(ctx context.Context, clientID string, bytes int64) int64

// FreeSpace drops some bytes from queues that share a limit, unless no queue is longer than floor.
// It returns the bytes that it has dropped.
func FreeSpace(ctx context.Context, queues []ClientQueue, bytes, floor, limit int64, drop DropFunc,
) int64 {
	slices.SortFunc(queues, func(x, y ClientQueue) int {
		return cmp.Or(cmp.Compare(y.Bytes, x.Bytes), cmp.Compare(x.Oldest, y.Oldest))
	})
	if len(queues) > 0 && queues[0].Bytes > floor && queues[0].IsSmall(limit) {
		return dropOldest(ctx, queues, bytes, drop)
	}
	return dropFromLongest(ctx, queues, bytes, floor, drop)
}

// dropOldest drops one message from each queue, the oldest first, until these have some bytes
// together. queues starts with the longest. Those below half of the median lose nothing.
func dropOldest(ctx context.Context, queues []ClientQueue, bytes int64, drop DropFunc,
) (dropped int64) {
	floor := medianOf(queues) / 2
	slices.SortStableFunc(queues, func(x, y ClientQueue) int {
		return cmp.Compare(x.Oldest, y.Oldest)
	})
	for _, q := range queues {
		if dropped >= bytes || ctx.Err() != nil {
			break
		}
		if q.Bytes >= floor {
			dropped += drop(ctx, q.ClientID, 1)
		}
	}
	return dropped
}

// medianOf returns the length of the queue at which the sorted queues reach half of all their
// bytes.
func medianOf(queues []ClientQueue) int64 {
	var all, sum int64
	for _, q := range queues {
		all += q.Bytes
	}
	for _, q := range queues {
		sum += q.Bytes
		if sum >= all/2 {
			return q.Bytes
		}
	}
	return 0
}

// dropFromLongest drops some bytes from the longest queues. These become equally long, but not
// shorter than floor. queues starts with the longest.
func dropFromLongest(ctx context.Context, queues []ClientQueue, bytes, floor int64, drop DropFunc,
) (dropped int64) {
	var sum, level int64
	for i, q := range queues {
		sum += q.Bytes
		level = (sum - bytes) / int64(i+1)
		if i+1 < len(queues) && level >= queues[i+1].Bytes {
			break
		}
	}
	level = max(level, floor)
	for _, q := range queues {
		if dropped >= bytes || q.Bytes <= level || ctx.Err() != nil {
			break
		}
		dropped += drop(ctx, q.ClientID, min(q.Bytes-level, bytes-dropped))
	}
	return dropped
}
