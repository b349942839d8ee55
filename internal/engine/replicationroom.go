package engine

import "context"

// The limit on the bytes that wait to be replicated; see replicationHigh.

// admit returns when there is room for more changes, or when ctx ends.
func (r *replication) admit(ctx context.Context) { _ = r.enter(ctx, 0) }

// enter waits until there is room for more changes, and then reserves it. giveBack returns it.
func (r *replication) enter(ctx context.Context, bytes int) error {
	hasRoom := func() bool { return r.bytes.Load() < replicationHigh }
	for {
		if now := r.bytes.Load(); now >= replicationHigh {
			if err := r.room.until(ctx, &r.mu, hasRoom); err != nil {
				return err
			}
		} else if r.bytes.CompareAndSwap(now, now+int64(bytes)) {
			return nil
		}
	}
}

// reserve reserves room for another kind of command. giveBack returns it.
func (r *replication) reserve(bytes int) { r.bytes.Add(int64(bytes)) }

func (r *replication) giveBack(bytes int) {
	r.bytes.Add(-int64(bytes))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.room.wakeAll()
}
