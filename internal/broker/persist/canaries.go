package persist

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Each shard can lose data by itself, so a node has a canary on each. The store decides where a
// Space lies, so the node tries names until it has one for every shard. A canary stays with its
// Space: it notices what a replica lacks that has taken over, and follows its slot to another
// shard.

// canaries is what the canaries of a node know together.
type canaries struct {
	mu sync.Mutex
	// runs are those of all servers so far. So a canary that is moved to another shard does not
	// take that for a restart.
	runs      map[string]struct{}
	writtenAt map[string]time.Time // by shard
	spaces    []string             // of all canaries so far
	running   []*Canary
	// lostAt is when the last check started that has found a loss. wholeAt has, by the Space of
	// each canary, when its last check started after which the shard had all data of this node.
	lostAt  time.Time
	wholeAt map[string]time.Time
	// settledLostAt is lostAt for the losses that reach back to changes which have settled.
	settledLostAt time.Time
}

// maxCanarySpaces is how many names a node tries. Of Redis's 16,384 slots, they reach nearly all.
const maxCanarySpaces = 1 << 16

// canarySpace returns the name of a Space for a node's canary.
func canarySpace(node string, number int) string {
	if number == 0 {
		return kv.CanaryPrefix + node
	}
	return "sign-" + strconv.Itoa(number) + "/" + node
}

// runCanaries keeps one canary on each shard, until the node stops.
func (w *Mirror) runCanaries(rewriteSessions Rewriter) {
	n := w.member
	var list []*Canary // the oldest first
	for {
		list = slices.DeleteFunc(list, func(c *Canary) bool { return c.ended.Load() })
		for _, space := range w.missingCanaries(list) {
			c := &Canary{
				writer: w, rewriteSessions: rewriteSessions, space: space, run: rand.Uint64(),
				fence: kv.Fence{Epoch: uint64(time.Now().UnixNano())},
				asked: make(chan chan struct{}),
			}
			list = append(list, c)
			w.canaries.addSpace(space)
			n.Spawn(func() {
				defer c.ended.Store(true)
				defer w.canaries.end(space)
				c.watch()
			})
		}
		w.canaries.setRunning(list)
		if !syncx.Sleep(n.Context(), canaryInterval) {
			return
		}
	}
}

// CheckNow checks each shard that works for lost data, and writes the data of this node again if
// necessary. A node calls it before it stops, because its successors read its sessions from the
// store. It returns early when ctx ends.
func (w *Mirror) CheckNow(ctx context.Context) {
	w.canaries.mu.Lock()
	running := w.canaries.running
	w.canaries.mu.Unlock()
	var checking sync.WaitGroup
	for _, c := range running {
		if c.surplus.Load() || w.shared.Fails(c.space) {
			continue
		}
		checking.Go(func() {
			checked := make(chan struct{})
			select {
			case c.asked <- checked:
			case <-ctx.Done():
			}
			select {
			case <-checked:
			case <-ctx.Done():
			}
		})
	}
	checking.Wait()
}

func (c *canaries) setRunning(list []*Canary) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running = slices.Clone(list)
}

// missingCanaries returns a Space for each shard without a canary. It marks the canaries that have
// an older one on their shard.
func (w *Mirror) missingCanaries(list []*Canary) (missing []string) {
	node := w.member.Name()
	shards := w.shared.Shards()
	if len(shards) == 0 && len(list) == 0 {
		return []string{canarySpace(node, 0)}
	}
	covered, used := make(map[string]bool), make(map[string]bool)
	for _, c := range list {
		shard := w.shared.ShardOf(c.space)
		used[c.space] = true
		if covered[shard] {
			c.surplus.Store(true)
		}
		covered[shard] = covered[shard] || !c.surplus.Load()
	}
	shards = slices.DeleteFunc(slices.Clone(shards), func(s string) bool { return covered[s] })
	for number := 0; len(shards) > 0 && number < maxCanarySpaces; number++ {
		space := canarySpace(node, number)
		if at := slices.Index(shards, w.shared.ShardOf(space)); at >= 0 && !used[space] {
			missing = append(missing, space)
			shards = slices.Delete(shards, at, at+1)
		}
	}
	return missing
}

func (c *canaries) addSpace(space string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Contains(c.spaces, space) {
		c.spaces = append(c.spaces, space)
	}
}

// CanarySpaces returns the Spaces in which this node may have a canary.
func (w *Mirror) CanarySpaces() []string {
	w.canaries.mu.Lock()
	defer w.canaries.mu.Unlock()
	return slices.Clone(w.canaries.spaces)
}

// addRuns records runs, and reports whether one of them is new.
func (c *canaries) addRuns(runs []string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.runs == nil {
		c.runs = make(map[string]struct{})
	}
	known := len(c.runs)
	for _, run := range runs {
		c.runs[run] = struct{}{}
	}
	return len(c.runs) > known
}

// wrote records that a shard has confirmed a canary.
func (c *canaries) wrote(shard string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.writtenAt == nil {
		c.writtenAt = make(map[string]time.Time)
	}
	maps.DeleteFunc(c.writtenAt, func(_ string, at time.Time) bool { return !isRecent(at) })
	c.writtenAt[shard] = time.Now()
}

func (c *canaries) foundLoss(at time.Time, settled bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at.After(c.lostAt) {
		c.lostAt = at
	}
	if settled && at.After(c.settledLostAt) {
		c.settledLostAt = at
	}
}

func (c *canaries) foundWhole(space string, at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.wholeAt == nil {
		c.wholeAt = make(map[string]time.Time)
	}
	c.wholeAt[space] = at
}

// end forgets a canary that is no longer needed.
func (c *canaries) end(space string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.wholeAt, space)
}

// Losses returns when this node has last found that the store has lost data, and when it has last
// found that all shards have all its data.
func (w *Mirror) Losses() (lostAt, wholeAt time.Time) {
	c := &w.canaries
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.wholeAt) > 0 {
		wholeAt = slices.MinFunc(slices.Collect(maps.Values(c.wholeAt)), time.Time.Compare)
	}
	return c.lostAt, wholeAt
}

// LastSettledLoss returns when this node has last found a loss after which data may stay missing.
// The last writes before a failover of the store do not count, since the node still has them all.
func (w *Mirror) LastSettledLoss() time.Time {
	w.canaries.mu.Lock()
	defer w.canaries.mu.Unlock()
	return w.canaries.settledLostAt
}

func isRecent(at time.Time) bool { return time.Since(at) < 3*canaryInterval }

// CanWrite reports whether this node has just written to the shard of a Space.
func (w *Mirror) CanWrite(space string) bool {
	shard := w.shared.ShardOf(space)
	fails := w.shared.Lane(space).Fails()
	w.canaries.mu.Lock()
	defer w.canaries.mu.Unlock()
	return !fails && isRecent(w.canaries.writtenAt[shard])
}
