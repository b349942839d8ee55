package ownqueue

import (
	"math"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/broker/quota"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// forgottenAfter is how long a subscription with a Name may be closed before it counts as
// forgotten. Its messages then count for no tenant.
const forgottenAfter = time.Hour

// Queue is the state of the queue of one of the broker's own sessions.
type Queue struct {
	Limit
	clientID    string
	settings    *Settings
	isStream    bool
	refuses     bool // when it is full
	unused      bool // nobody is going to empty the queue, so it must stop no publisher
	isForgotten bool
	parts       quota.Parts
	reading     reading
}

// New returns the state for a reserved ClientID. It counts the tenants' messages in parts.
func New(clientID string, settings *Settings, parts quota.Parts) Queue {
	kind, _ := Split(clientID)
	return Queue{clientID: clientID, settings: settings, isStream: kind == Stream, parts: parts}
}

// IsStream reports whether the queue is the history of a stream. It needs no lock.
func (q *Queue) IsStream() bool { return q.isStream }

// Refuses reports whether the queue refuses publishers when it is full.
func (q *Queue) Refuses() bool { return q.refuses }

// IsUnused reports whether nobody is going to empty the queue.
func (q *Queue) IsUnused() bool { return q.unused }

// LargestTenant returns the largest part of a tenant with a limit, and the size at which such a
// part is full.
func (q *Queue) LargestTenant() (tenant string, part, most quota.Size) {
	tenant, part = q.parts.LargestLimited()
	return tenant, part, q.parts.Most
}

// Review applies the Settings and the limits of the session, and returns the limits for its queue.
// Resize must follow, and changes them. isNamed says that the session is a member of a protected
// group, and closedFor how long it has had no connection.
func (q *Queue) Review(session *core.Limits, isNamed bool, closedFor time.Duration) *core.Limits {
	q.refuses = q.settings.refuses(q.clientID) || isNamed
	kind, _ := Split(q.clientID)
	q.isForgotten = kind == Subscription && closedFor > forgottenAfter
	q.unused = q.isForgotten && !q.refuses || q.settings.IsRemoved(q.clientID)
	q.parts.Most = quota.Size(session.Most())
	if q.unused || q.isForgotten {
		q.parts.Replace(nil)
	}
	q.parts.Review()
	l := q.follow(session)
	l.DropOldest = l.DropOldest && !q.isStream
	l.KeepsExpired = q.isStream
	return l
}

// FullAt returns the size at which the queue is full. The messages of tenants with a limit take
// none of it, since their publishers are refused in time.
func (q *Queue) FullAt(f Fill) quota.Size {
	if q.isStream && !q.unused {
		return quota.Size{Len: math.MaxInt32, Bytes: q.settings.StreamRoom(q.clientID)}
	}
	exempt := q.parts.Limited()
	if q.NeedsRecount(f.Size) { // the messages that are not counted yet may be theirs
		uncounted := f.Size.Minus(q.parts.All())
		exempt = exempt.Plus(quota.Size{Len: max(0, uncounted.Len), Bytes: max(0, uncounted.Bytes)})
	}
	return quota.Size{
		Len:   plusCapped(f.Most.Len, exempt.Len),
		Bytes: plusCapped(f.Most.Bytes, min(exempt.Bytes, f.headroom())),
	}
}

// Resize draws the conclusions from the size of the queue.
func (q *Queue) Resize(f Fill) Change {
	room := q.FullAt(f)
	if q.refuses {
		// A removed bridge keeps the headroom, so that nothing is lost while it is being replaced.
		return q.refuseAt(room, f, !q.unused)
	}
	q.limits.QueuedMessages, q.limits.QueuedBytes = room.Len, room.Bytes
	return q.Admit()
}

// End takes the messages out of the accounts of their tenants, and ends the refusals.
func (q *Queue) End() Change {
	q.parts.Replace(nil)
	return q.Admit()
}

// A Queue counts a message for its tenant when it enters and when it leaves. The counts are not
// stored. After a start, a move, a failover or a restore, they therefore do not add up to the size
// of the queue, and the session reads its queue once: BeginRecount, Recount, EndRecount.

// reading has the counts of a queue that is being read, while it goes on changing.
type reading struct {
	sizes map[string]quota.Size // nil unless the queue is being read
	// The entries after read, up to last, are still to be read. gone has those of them that have
	// left the queue, because a page that is being read may still have them.
	read, last uint64
	gone       map[uint64]bool
}

func (r *reading) add(tenant string, change quota.Size) {
	size := r.sizes[tenant]
	r.sizes[strings.Clone(tenant)] = size.Plus(change) // the name is a part of a message
}

// CountsTenants reports whether the messages count for their tenants.
func (q *Queue) CountsTenants() bool { return !q.unused && !q.isForgotten && !q.isStream }

// Count counts an entry that enters the queue, or with a negative size one that leaves it.
func (q *Queue) Count(seq uint64, tenant string, change quota.Size) {
	q.parts.Add(tenant, change)
	switch r := &q.reading; {
	case r.sizes == nil:
	case seq > r.read && seq <= r.last:
		r.gone[seq] = true
	default:
		r.add(tenant, change)
	}
}

// NeedsRecount reports whether the counts lack some changes of a queue with this size.
func (q *Queue) NeedsRecount(size quota.Size) bool {
	return q.settings.hasTenants.Load() && q.CountsTenants() && q.parts.All() != size
}

// BeginRecount begins to read the queue, whose last entry has the number last.
func (q *Queue) BeginRecount(last uint64) {
	q.reading = reading{
		sizes: make(map[string]quota.Size), last: last, gone: make(map[uint64]bool),
	}
}

// Recount takes the next entry that was read. It returns false when it needs no more.
func (q *Queue) Recount(seq uint64, tenant string, bytes int) bool {
	r := &q.reading
	if seq > r.last {
		return false
	}
	r.read = seq
	if !r.gone[seq] {
		r.add(tenant, quota.Size{Len: 1, Bytes: bytes})
	}
	return true
}

// EndRecount reports whether it has replaced the counts, for which all must have been read. Resize
// must follow then.
func (q *Queue) EndRecount(hasReadAll bool) (replaced bool) {
	replaced = hasReadAll && q.CountsTenants()
	if replaced {
		q.parts.Replace(q.reading.sizes)
	}
	q.reading = reading{}
	return replaced
}
