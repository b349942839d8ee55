package backpressure

import (
	"math"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// System sessions are those of bridges, dead letters, streams and durable subscriptions. They
// belong to no tenant, and count for no limit that clients share. Their queues have the messages of
// many publishers, so the publishers pay for them:
//
//   - A tenant's messages count for that tenant. If it has a limit, they take no space from the
//     others.
//   - A full queue refuses its publishers, unless the operator lets it drop. It admits them again
//     when a tenth of it is free.
//   - A queue that nobody is going to empty stops no publisher. Nor does a ring buffer, whose
//     messages therefore count for no tenant.
//
// The lock of the session guards a SystemLimit or a ProtectedLimit. They get the Fill of the queue,
// and return a Change for the node's FullCount. Nothing of this is stored.

// forgottenAfter is how long a durable subscription may be closed before it counts as
// forgotten. Its messages then count for no tenant.
const forgottenAfter = time.Hour

// SystemLimit is the state of the queue of a system session.
type SystemLimit struct {
	Limit
	clientID    string
	settings    *SystemSettings
	isStream    bool
	refuses     bool // when it is full
	unused      bool // nobody is going to empty the queue, so it must stop no publisher
	isForgotten bool
	ring        ring
	parts       limits.Parts
	reading     reading
}

// ring describes a queue that is a ring buffer.
type ring struct {
	isSet bool
	bytes int // 0 for the limits of the session
	store core.RoomTeller
}

// ringShare lets a ring buffer grow to this multiple of core.RoomTeller.QueueRoom, which is four
// fifths of the store. A larger one would fill the store, which then refuses publishers.
const ringShare = 12

// SetRing says whether the queue is a ring buffer, and of which size. Review must follow.
func (q *SystemLimit) SetRing(isRing bool, bytes int) { q.ring.isSet, q.ring.bytes = isRing, bytes }

// size returns the size of a ring buffer that has one of its own.
func (r *ring) size() limits.Size {
	bytes := min(r.bytes, math.MaxInt/4)
	if room := r.store.QueueRoom(""); room > 0 && room < bytes/ringShare {
		bytes = room * ringShare
	}
	return limits.Size{Len: math.MaxInt32, Bytes: bytes}
}

// NewSystemLimit returns the state for a reserved ClientID. It counts the tenants' messages in
// parts.
func NewSystemLimit(clientID string, settings *SystemSettings, parts limits.Parts) SystemLimit {
	kind, _ := naming.SplitSystemID(clientID)
	return SystemLimit{
		clientID: clientID, settings: settings, isStream: kind == naming.KindStream,
		parts: parts,
	}
}

// IsStream reports whether the queue is the history of a stream. It needs no lock.
func (q *SystemLimit) IsStream() bool { return q.isStream }

// Refuses reports whether the queue refuses publishers when it is full.
func (q *SystemLimit) Refuses() bool { return q.refuses }

// IsUnused reports whether nobody is going to empty the queue.
func (q *SystemLimit) IsUnused() bool { return q.unused }

// LargestTenant returns the largest part of a tenant with a limit, and the size at which such a
// part is full.
func (q *SystemLimit) LargestTenant() (tenant string, part, most limits.Size) {
	tenant, part = q.parts.LargestLimited()
	return tenant, part, q.parts.Most
}

// Review applies the SystemSettings and the limits of the session, and returns the limits for its
// queue. Resize must follow, and changes them. isNamed says that the session is a member of a
// protected group, and closedFor how long it has had no connection.
func (q *SystemLimit) Review(session *core.Limits, isNamed bool,
	closedFor time.Duration,
) *core.Limits {
	q.refuses = (q.settings.refuses(q.clientID) || isNamed) && !q.ring.isSet
	q.ring.store = session.Overflow.Store
	kind, _ := naming.SplitSystemID(q.clientID)
	q.isForgotten = kind == naming.KindSubscription && closedFor > forgottenAfter
	q.unused = q.isForgotten && !q.refuses || q.settings.IsRemoved(q.clientID)
	q.parts.Most = limits.Size(session.Most(""))
	if q.unused || q.isForgotten || q.ring.isSet {
		q.parts.Replace(nil)
	}
	q.parts.Review()
	l := q.follow(session)
	l.DropOldest = l.DropOldest && !q.isStream || q.ring.isSet
	l.Wait = l.Wait && !q.ring.isSet
	l.IsLocal = true
	l.KeepsExpired = q.isStream
	return l
}

// FullAt returns the size at which the queue is full. The messages of tenants with a limit take
// none of it, since their publishers are refused in time.
func (q *SystemLimit) FullAt(f Fill) limits.Size {
	if q.isStream && !q.unused {
		return limits.Size{Len: math.MaxInt32, Bytes: q.settings.StreamRoom(q.clientID)}
	}
	if q.ring.bytes > 0 && q.ring.store != nil {
		return q.ring.size()
	}
	exempt := q.parts.Limited()
	if q.NeedsRecount(f.Size) { // the messages that are not counted yet may be theirs
		uncounted := f.Size.Minus(q.parts.All())
		exempt = exempt.Plus(limits.Size{
			Len:   max(0, uncounted.Len),
			Bytes: max(0, uncounted.Bytes),
		})
	}
	return limits.Size{
		Len:   plusCapped(f.Most.Len, exempt.Len),
		Bytes: plusCapped(f.Most.Bytes, min(exempt.Bytes, f.headroom())),
	}
}

// Resize draws the conclusions from the size of the queue.
func (q *SystemLimit) Resize(f Fill) Change {
	room := q.FullAt(f)
	if q.refuses {
		// A removed bridge keeps the headroom, so that nothing is lost while it is being replaced.
		return q.refuseAt(room, f, !q.unused)
	}
	q.limits.QueuedMessages, q.limits.QueuedBytes = room.Len, room.Bytes
	return q.Admit()
}

// End takes the messages out of the accounts of their tenants, and ends the refusals.
func (q *SystemLimit) End() Change {
	q.parts.Replace(nil)
	return q.Admit()
}

// A SystemLimit counts a message for its tenant when it enters and when it leaves. The counts are
// not stored. After a start, a move, a failover or a restore, they therefore do not add up to the
// size of the queue, and the session reads its queue once: BeginRecount, Recount, EndRecount.

// reading has the counts of a queue that is being read, while it goes on changing.
type reading struct {
	sizes map[string]limits.Size // nil unless the queue is being read
	// The entries after read, up to last, are still to be read. gone has those of them that have
	// left the queue, because a page that is being read may still have them.
	read, last uint64
	gone       map[uint64]bool
}

func (r *reading) add(tenant string, change limits.Size) {
	size := r.sizes[tenant]
	r.sizes[strings.Clone(tenant)] = size.Plus(change) // the name is a part of a message
}

// CountsTenants reports whether the messages count for their tenants.
func (q *SystemLimit) CountsTenants() bool {
	return !q.unused && !q.isForgotten && !q.isStream && !q.ring.isSet
}

// Count counts an entry that enters the queue, or with a negative size one that leaves it.
func (q *SystemLimit) Count(seq uint64, tenant string, change limits.Size) {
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
func (q *SystemLimit) NeedsRecount(size limits.Size) bool {
	return q.settings.hasTenants.Load() && q.CountsTenants() && q.parts.All() != size
}

// BeginRecount starts to read the queue, whose last entry has the number last.
func (q *SystemLimit) BeginRecount(last uint64) {
	q.reading = reading{
		sizes: make(map[string]limits.Size), last: last, gone: make(map[uint64]bool),
	}
}

// Recount takes the next entry that was read. It returns false when it needs no more.
func (q *SystemLimit) Recount(seq uint64, tenant string, bytes int) bool {
	r := &q.reading
	if seq > r.last {
		return false
	}
	r.read = seq
	if !r.gone[seq] {
		r.add(tenant, limits.Size{Len: 1, Bytes: bytes})
	}
	return true
}

// EndRecount reports whether it has replaced the counts, for which all must have been read. Resize
// must follow then.
func (q *SystemLimit) EndRecount(hasReadAll bool) (replaced bool) {
	replaced = hasReadAll && q.CountsTenants()
	if replaced {
		q.parts.Replace(q.reading.sizes)
	}
	q.reading = reading{}
	return replaced
}
