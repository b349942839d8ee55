package engine

import (
	"math"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/broker/quota"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// With a memory limit, what waits in memory for all clients together has a part of that limit, the
// allowance. Without it, a few clients that do not read would take the broker to the point where it
// refuses everybody. Beyond the allowance, the clients that hold the most pay:
//
//  1. Queues that cannot go to the disk lose their oldest unsent messages. Protected ones refuse
//     their publishers instead.
//  2. No client gets much more in flight, or much of its backlog into memory.
//  3. If only the reserve is left, a client that acknowledges nothing is disconnected. While the
//     broker refuses everybody, so is one that does acknowledge.
//  4. Stored messages in flight stay in memory, also after a disconnection and a restart, and are
//     never dropped. If they are many, large messages are refused, and stay in their backlogs.
//
// The accounts of package quota cannot decide this: they count backlogs on the disk, and a message
// once for each session that shares it. So one goroutine measures the sessions when memory grows.

const (
	// allowanceShare is the memory limit divided by the allowance. reserveAllowanceShare replaces
	// it while only the reserve is left.
	allowanceShare        = 4
	reserveAllowanceShare = 16
	// growthShare is the memory limit divided by the growth that causes a measurement.
	growthShare = 32
	// shedInterval is the shortest time between two measurements.
	shedInterval = 20 * time.Millisecond
	// pausePerVisit lengthens it for each session and entry, so that measuring takes little time.
	pausePerVisit = 2 * time.Microsecond
	// shedGrace is how long a client may hold too much before step 3.
	shedGrace = time.Second
	// harmlessBytes is what any client may hold without step 3. A larger message is large for step
	// 4.
	harmlessBytes = 64 << 10
	// pageRetry is the time after which a backlog that step 4 holds back is looked at again.
	pageRetry = 100 * time.Millisecond
	// entryBytes is the memory of an entry whose message another queue has too.
	entryBytes = 80

	reasonHoldsMemory = "the server is short of memory, and too much waits on this connection"
)

// holder is a session, and the memory that it had. It includes messages that others share.
type holder struct {
	s         *Session
	queued    int64 // in the session's queue
	qos0      int64
	buffers   int64  // of the connection
	pages     bool   // unsent messages go to the disk
	protected bool   // see protected_queue.go
	acks      uint32 // see core.Session.Acknowledgements
}

// releasable returns the bytes that steps 1 and 3 may free.
func (h holder) releasable() int64 { return h.unpaged() + h.buffers }

// unpaged returns the bytes in queues that cannot go to the disk.
func (h holder) unpaged() int64 {
	if h.pages {
		return h.qos0
	}
	return h.queued + h.qos0
}

// holdings is a measurement of all sessions. Its sums have each message once.
type holdings struct {
	holders                 []holder
	unpaged, paged, buffers int64
	lasting                 int64 // the part in the queues of persistent sessions
	seen                    map[*core.Message]struct{}
	visited                 int // sessions and entries
}

// count adds a message to a sum, and returns its memory.
func (all *holdings) count(sum *int64, m *core.Message) int64 {
	bytes := int64(m.Memory())
	all.visited++
	*sum += entryBytes
	if _, seen := all.seen[m]; !seen {
		all.seen[m] = struct{}{}
		*sum += bytes
	}
	return entryBytes + bytes
}

// add measures the session of a client. pages is Broker.PagesQueues.
func (all *holdings) add(s *Session, pages bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.conn
	if s.own != nil || c != nil && c.local != nil {
		return
	}
	h := holder{s: s, pages: pages && s.isPersistent(), protected: s.isProtected()}
	sum := &all.unpaged
	if h.pages {
		sum = &all.paged
	}
	before := *sum
	s.queue.Entries(func(e *core.Entry) { h.queued += all.count(sum, e.Msg) })
	if s.expiry > 0 {
		all.lasting += *sum - before
	}
	if c != nil {
		all.addConn(&h, c)
	}
	if c != nil && h.queued > 0 {
		h.acks, _ = s.queue.Acknowledgements(s.b.Nano())
	}
	if h.unpaged() > 0 || h.releasable() > harmlessBytes {
		all.holders = append(all.holders, h)
	}
}

// addConn measures a connection. The caller holds the session's lock.
func (all *holdings) addConn(h *holder, c *Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	h.buffers = int64(c.out.Len()) + int64(c.buffered.Load()) + int64(h.s.replays.Held())
	all.buffers += h.buffers
	frames := c.qos0.Memory(func(m *core.Message) { h.qos0 += all.count(&all.unpaged, m) })
	h.qos0 += frames
	all.unpaged += frames
}

// level returns the size from which a holder pays. It is as far below the largest one as the
// allowance is below the sum, since a shared message is freed only when all its holders drop it.
func (all *holdings) level(size func(holder) int64, sum, allowance int64) int64 {
	if sum <= allowance {
		return math.MaxInt64
	}
	var largest int64
	for _, h := range all.holders {
		largest = max(largest, size(h))
	}
	return int64(float64(largest) * float64(allowance) / float64(sum))
}

// shedder takes the steps at the top of this file when the clients together hold more memory than
// the allowance. Only its own goroutine uses it.
type shedder struct {
	b *Broker
	// large has the sessions that held too much memory at the last measurement, while only the
	// reserve was left. If such a session still holds too much after shedGrace, and its client has
	// acknowledged nothing since the observation, the shedder disconnects the client (step 3).
	large map[*Session]observation
}

// observation records how many acknowledgements a client had sent at one moment.
type observation struct {
	at   time.Time
	acks uint32
}

// run measures and sheds until the broker stops.
func (sh *shedder) run() {
	b := sh.b
	if !b.memory.AwaitNeed(b.life) {
		return
	}
	var lowest uint64 // since the last measurement
	exceeded := false
	for syncx.Sleep(b.life, shedInterval) {
		used, limit := b.memory.Now()
		if limit == 0 { // it has been removed
			b.limits.SetShortage(false, false)
			continue
		}
		// The first stops growing at the collector's limit, and the second lags by one collection.
		now := used + b.memory.Live()
		lowest = min(lowest, now)
		grown := now-lowest >= limit/growthShare && used >= limit/allowanceShare
		if !grown && !exceeded && !b.memory.Over() {
			continue
		}
		lowest = now
		all := sh.measure()
		pause := time.Duration(all.visited) * pausePerVisit
		exceeded = sh.shed(all, int64(limit)) //nolint:gosec // far below 2^63
		syncx.Sleep(b.life, pause)
	}
}

func (sh *shedder) measure() *holdings {
	all := &holdings{seen: make(map[*core.Message]struct{})}
	pages := sh.b.PagesQueues()
	for _, s := range sh.b.sessions.allLive() {
		all.visited++
		all.add(s, pages)
	}
	return all
}

// shed takes the steps that are due, and reports whether the clients exceed the allowance.
func (sh *shedder) shed(all *holdings, limit int64) (exceeded bool) {
	b := sh.b
	inReserve := b.memory.InReserve() || b.memory.Over()
	allowance := max(limit/allowanceShare, b.totals.Whole.Limit(quota.QueuedBytes))
	if inReserve {
		allowance = limit / reserveAllowanceShare
	}
	b.limits.SetShortage(all.unpaged+all.paged > allowance, all.lasting > allowance*3/2)
	level := all.level(holder.unpaged, all.unpaged, allowance)
	tooLarge := make(map[*Session]bool)
	for _, h := range all.holders {
		if h.unpaged() > level {
			h.dropPart(1 - float64(level)/float64(h.unpaged()))
			tooLarge[h.s] = !h.pages
		}
	}
	b.refuseForMemory(tooLarge)
	sum := all.unpaged + all.buffers
	before := sh.large
	sh.large = make(map[*Session]observation)
	level = max(all.level(holder.releasable, sum, allowance), harmlessBytes)
	for _, h := range all.holders {
		if inReserve && h.releasable() > level && !h.protected { // its queue could end with it
			sh.large[h.s] = sh.observe(h, before[h.s])
		}
	}
	return sum+all.paged > allowance
}

// observe takes step 3 for a session that has held too much since an observation, which is
// zero the first time. It returns the observation to keep.
func (sh *shedder) observe(h holder, since observation) observation {
	switch {
	case since.at.IsZero():
	case time.Since(since.at) < shedGrace:
		return since
	case h.acks == since.acks || sh.b.memory.Over():
		h.s.disconnectForMemory()
	}
	return observation{time.Now(), h.acks}
}

// dropPart drops a part, from 0 to 1, of the queues that cannot go to the disk.
func (h holder) dropPart(part float64) {
	s := h.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.conn; c != nil {
		c.mu.Lock()
		c.qos0.DropPart(part, s.dropSlow)
		c.mu.Unlock()
	}
	if h.pages || s.isProtected() || !s.mayDrop() {
		return
	}
	left := int64(part * float64(h.queued))
	s.dropInMemory(health.Cause{Limit: health.Memory}, func(e *core.Entry) bool {
		if left <= 0 || !e.IsDroppable() {
			return false
		}
		left -= entryBytes + int64(e.Msg.Memory())
		return true
	})
}

func (s *Session) disconnectForMemory() {
	s.mu.Lock()
	c := s.conn
	s.mu.Unlock()
	if c != nil && c.closing.Load() == nil {
		c.kick(closeReason{code: packets.QuotaExceeded, reason: reasonHoldsMemory})
		c.logger().Warn("a client is disconnected, because too much waits on its connection",
			"setting", health.MemorySetting)
	}
}

// lacksMemoryForPage reports whether step 4 holds back the paged entries. The caller holds s.mu.
func (s *Session) lacksMemoryForPage() bool {
	paged := s.queue.Paged()
	return s.b.limits.HoldsBackLarge() && s.own == nil && paged.Bytes/harmlessBytes > paged.Len
}

// countReadBuffer updates Conn.buffered after the reader's buffer has changed.
func (c *Conn) countReadBuffer() {
	size := c.rd.BufferSize()
	if size <= harmlessBytes {
		size = 0
	}
	if change := size - c.readExtras().readBuffer; change != 0 {
		c.ensureExtras().readBuffer = size
		c.buffered.Add(int32(change)) //nolint:gosec // a packet has at most 256 MB
	}
}
