package engine

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/base/sorted"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// The white-box tests of package node put a node into states that no sequence of calls reaches
// reliably. This file opens to them what other code must not touch; a test in repotest fails if
// anything but a test calls Internals or Build.
//
// Internals is called without a lock, so it copies no field that another goroutine may change.

// SessionInternals are the private parts of a Session.
type SessionInternals struct {
	ReleaseLocksOnce        func(entries []core.Entry) error
	DropGroupDuplicates     func()
	RedeliverGroups         func()
	FinishRedelivery        func(*core.Entry, bool, packets.ReasonCode, func() bool)
	Routed                  func(slot AckSlot, d ack.Durability, code packets.ReasonCode)
	B                       *Broker
	Online                  *atomic.Bool
	Lock, Unlock            func()
	Phase                   *Phase
	Conn                    **Conn
	Expiry                  *uint32
	Epoch                   *uint64
	Durable                 *bool
	DisconnectedAt          *int64
	Subs                    *sorted.Set[*Subscription]
	ExpiresAt               *int64
	Offered                 func() **offer
	PhaseData               func() *PhaseData
	Failovers               *reroute.History
	Seen                    func() *reroute.Seen
	LastTransferred         *uint64
	Fence                   *kv.Fence
	Move                    func() **arrival
	MoveWaits               func() []*ack.Pending
	Limits                  *limits.Active
	SendQueued              func(now int64)
	Send                    func(c *Conn, now int64)
	StartExpiry             func(d time.Duration)
	StopExpiry              func()
	MarkEnded               func() (cleanUp func())
	IsQuiescent             func() bool
	ProposeEnd              func(held uint64)
	MarkRestored            func(e *core.Entry)
	Collect                 func(e core.Entry, filter string, o *core.Origin)
	RecordDuplicate         func(id MsgID)
	ForgetEarlierDeliveries func()
	Disown                  func(next Phase)
	Enter                   func(next Phase) bool
	IsMoving                func() bool
	EncodeTransfer          func(step uint64, kept uint64) ([]byte, error)
	DeliverQueued           func(*Batch, *Subscription, *core.Entry, string) bool
	Release                 func(c *Conn, rel *PendingPubRel, code packets.ReasonCode)
	WholeOps                func() (ops []kv.Op)
	StoreOnConnect          func()
	SetDurable              func(durable bool)
	FlushJournal            func(ctx context.Context, d ack.Durability) error
	Subscribe               func(sub *Subscription) (isNew bool, err error)
	Unsubscribe             func(filter string) *Subscription
}

// Internals is for tests only.
func (s *Session) Internals() SessionInternals {
	return SessionInternals{
		ReleaseLocksOnce:    s.place.releaseLocksOnce,
		DropGroupDuplicates: s.place.dropGroupDuplicates,
		RedeliverGroups:     s.redeliverGroups,
		FinishRedelivery:    s.finishRedelivery,
		Routed:              s.finishRouted,
		B:                   s.b,
		Online:              &s.online,
		Lock:                s.lock,
		Unlock:              s.unlock,
		Phase:               &s.phase,
		Conn:                &s.conn,
		Expiry:              &s.expiry,
		Epoch:               &s.place.epoch,
		Durable:             &s.durable,
		DisconnectedAt:      &s.disconnectedAt,
		Subs:                &s.subs.Set,
		ExpiresAt:           &s.expiresAt,
		Offered:             func() **offer { return &s.place.ensureTransit().offered },
		PhaseData:           func() *PhaseData { return &s.place.ensureTransit().PhaseData },
		Failovers:           &s.place.failovers,
		Seen:                func() *reroute.Seen { return s.place.transit().seen },
		LastTransferred:     &s.place.lastTransferred,
		Fence:               &s.place.fence,
		Move:                func() **arrival { return &s.place.ensureTransit().move },
		MoveWaits:           func() []*ack.Pending { return s.place.transit().move.waits },
		Limits:              s.limits,
		SendQueued:          s.sendNow,
		Send:                s.send,
		StartExpiry:         s.startExpiry,
		StopExpiry:          s.stopExpiry,
		MarkEnded:           s.markEnded,
		IsQuiescent:         s.isQuiescent,
		ProposeEnd: func(held uint64) {
			s.place.servedEpoch = held
			s.place.proposeEnd()
		},
		MarkRestored:            s.place.markRestored,
		Collect:                 s.place.collect,
		RecordDuplicate:         s.place.recordDuplicate,
		ForgetEarlierDeliveries: s.place.forgetEarlierDeliveries,
		Disown:                  func(next Phase) { s.Visit(func() { s.disown(next) }) },
		Enter:                   s.enter,
		IsMoving:                s.isMoving,
		EncodeTransfer:          s.place.encodeTransfer,
		DeliverQueued:           s.deliverQueued,
		Release:                 s.sendPubRel,
		WholeOps:                s.wholeOps,
		StoreOnConnect:          s.storeOnConnect,
		SetDurable:              s.setDurable,
		FlushJournal:            s.flushJournal,
		Subscribe: func(sub *Subscription) (bool, error) {
			return s.subscribe(sub, decision{})
		},
		Unsubscribe: s.unsubscribe,
	}
}

// BrokerInternals are the private parts of a Broker.
type BrokerInternals struct {
	Redeliver         func([]core.Entry, bool, func(*core.Entry, bool, packets.ReasonCode))
	PrepareRedelivery func(batch *Batch, e *core.Entry, origin *core.Origin)
	WhenReplicated    func(clientID string, fn func())
	WatchEviction     func() func() bool
	Cfg               *Config
	Limits            *limits.Set
	Pool              *outbox.Pool
	Index             *topics.Index[target]
	Journal           *journal
	SetLife           func(context.Context)
	Wg                *syncx.PendingCount
	JournalEnd        context.CancelFunc
	Publish           func(*Message, string, *core.Origin, func(packets.ReasonCode)) error
	BatchFor          func(m *Message, publisher string) *Batch
	SendRetained      func(batch *Batch, sub *Subscription, isNew bool)
	Route             func(batch *Batch) (matched, leaseInDoubt bool)
	RouteLocal        func(batch *Batch, toGroups bool) (matched bool)
	StoreBroadcasts   func() // returns when the life of the broker ends
	NewSession        func(id string) *Session
	TakeSession       func(
		context.Context, string, fsm.Creator, *Session, bool, bool,
	) (*Session, bool, error)
	Deliver           func(*Batch, *Subscription, packets.QoS, bool, []uint32, string) bool
	DeliverAcked      func(*Batch, *Subscription, packets.QoS, bool, []uint32, string) bool
	RefreshMember     func(sub *Subscription)
	DeliverMember     func(batch *Batch, m *Subscription, g *Group) bool
	OpenStorage       func(ctx context.Context) error
	ParseSubscription func(p *packets.Subscription, ids []uint32) (*Subscription, error)
}

// Internals is for tests only.
func (b *Broker) Internals() BrokerInternals {
	return BrokerInternals{
		Redeliver:         b.redeliver,
		PrepareRedelivery: b.prepareRedelivery,
		WhenReplicated:    b.whenReplicated,
		WatchEviction:     b.watchEviction,
		Cfg:               &b.cfg,
		Limits:            &b.limits,
		Pool:              &b.pool,
		Index:             b.index,
		Journal:           b.journal,
		SetLife:           func(ctx context.Context) { b.life = ctx },
		Wg:                &b.wg,
		JournalEnd:        b.keeper.StopWriting,
		Publish:           b.publish,
		BatchFor:          b.batchFor,
		SendRetained: func(batch *Batch, sub *Subscription, isNew bool) {
			sub.s.sendRetained(batch, []*Subscription{sub}, []bool{isNew},
				b.retainedStore.LastNumber(), func() {})
		},
		Route:           b.route,
		RouteLocal:      b.routeLocal,
		StoreBroadcasts: b.replicateBroadcasts,
		NewSession:      b.newSession,
		TakeSession:     b.takeSession,
		Deliver:         b.deliver,
		DeliverAcked:    b.deliverAcked,
		RefreshMember:   b.refreshMember,
		DeliverMember:   b.deliverMember,
		OpenStorage:     b.openStorage,
		ParseSubscription: func(p *packets.Subscription, ids []uint32) (*Subscription, error) {
			return b.parseSubscription("", p, ids)
		},
	}
}

// ConnInternals are the private parts of a Conn.
type ConnInternals struct {
	BeginExchange func(batch *Batch, p *packets.Publish) (isOver bool)
	S             **Session
	Version       *packets.Version
	Out           *outbox.Buffer
	WaitingAcks   func() []AckSlot
	Writing       *bool
	Broken        *bool
	JoinRun       func(batch *Batch, id uint16)
	AckPublish    func(batch *Batch, slot AckSlot, a *ack.Pending)
	HandlePubRel  func(batch *Batch, id uint16)
	HandlePubRec  func(batch *Batch, id uint16, code packets.ReasonCode)
}

// Internals is for tests only.
func (c *Conn) Internals() ConnInternals {
	return ConnInternals{
		BeginExchange: func(batch *Batch, p *packets.Publish) bool {
			return c.beginExchange(batch, p).over
		},
		S:            &c.s,
		Version:      &c.version,
		Out:          &c.out,
		WaitingAcks:  c.acks.waiting,
		Writing:      &c.writing,
		Broken:       &c.broken,
		JoinRun:      c.joinRun,
		AckPublish:   c.ackPublish,
		HandlePubRel: c.handlePubRel,
		HandlePubRec: c.handlePubRec,
	}
}

// BatchInternals are the private parts of a Batch.
type BatchInternals struct {
	ReleaseMessage func()
	Conn           **Conn
	LeaseInDoubt   bool
	Match          func()
}

// Internals is for tests only.
func (batch *Batch) Internals() BatchInternals {
	return BatchInternals{
		ReleaseMessage: batch.releaseMessage,
		Conn:           &batch.conn,
		LeaseInDoubt:   batch.leaseInDoubt,
		Match:          batch.match,
	}
}

// ClusterInternals are the private parts of a Cluster.
type ClusterInternals struct {
	SharedWriter **kv.SharedWriter
	Acked        *dedup.Recent[GroupMessage]
	PutRestored  func(old *Session, s *Session)
	PutArriving  func(s *Session) error
}

// Internals is for tests only.
func (cl *Cluster) Internals() ClusterInternals {
	return ClusterInternals{
		SharedWriter: &cl.sharedWriter,
		Acked:        &cl.acked,
		PutRestored:  cl.putRestored,
		PutArriving:  cl.putArriving,
	}
}

// RoutedInternals are the private parts of a Routed.
type RoutedInternals struct {
	Sequence          *core.SequenceID
	Joins             *bool
	LeaseEpoch        *uint64
	Origin            **core.Origin
	PossiblyDelivered *bool
	FromEnded         *bool
	Begin             func(p *packets.Publish, publisher string, from *Session, batch *Batch)
	BeginAgain        func(p *packets.Publish, m *core.Message, nano int64)
}

// Internals is for tests only.
func (r *Routed) Internals() RoutedInternals {
	return RoutedInternals{
		Sequence:          &r.sequence,
		Joins:             &r.joins,
		LeaseEpoch:        &r.leaseEpoch,
		Origin:            &r.origin,
		PossiblyDelivered: &r.possiblyDelivered,
		FromEnded:         &r.fromEnded,
		Begin:             r.begin,
		BeginAgain:        r.beginAgain,
	}
}

// SessionsInternals are the private parts of a Sessions.
type SessionsInternals struct {
	Put        func(s *Session)
	PutAfter   func(old *Session, s *Session) bool
	Remove     func(s *Session)
	RunTimers  func()
	StopTimers func()
}

// Internals is for tests only.
func (r *Sessions) Internals() SessionsInternals {
	return SessionsInternals{
		Put:        r.put,
		PutAfter:   r.putAfter,
		Remove:     r.remove,
		RunTimers:  r.b.runTimers,
		StopTimers: r.stopWills,
	}
}

// PendingPubRelInternals are the private parts of a PendingPubRel.
type PendingPubRelInternals struct {
	Ready bool
}

// Internals is for tests only.
func (x *PendingPubRel) Internals() PendingPubRelInternals {
	return PendingPubRelInternals{Ready: x.ready}
}

// GroupInternals are the private parts of a Group.
type GroupInternals struct {
	Filter string
	Mu     *sync.Mutex
}

// Internals is for tests only.
func (g *Group) Internals() GroupInternals {
	return GroupInternals{Filter: g.filter, Mu: g.members.Internals().Mu}
}

// GroupsInternals are the private parts of a Groups.
type GroupsInternals struct {
	Mu     *sync.Mutex
	ByName map[string]*Group
}

// Internals is for tests only.
func (g *Groups) Internals() GroupsInternals {
	return GroupsInternals{Mu: &g.mu, ByName: g.byName}
}

// SubscriptionInternals are the private parts of a Subscription.
type SubscriptionInternals struct {
	S     **Session
	QoS   *packets.QoS
	Ended *bool
}

// Internals is for tests only.
func (sub *Subscription) Internals() SubscriptionInternals {
	return SubscriptionInternals{S: &sub.s, QoS: &sub.qos, Ended: &sub.ended}
}

// WillInternals are the private parts of a Will.
type WillInternals struct {
	CancelByClient func() <-chan struct{}
}

// Internals is for tests only.
func (w *Will) Internals() WillInternals {
	return WillInternals{CancelByClient: w.cancelByClient}
}

// BatchFixture has the fields of a Batch that tests set.
type BatchFixture struct {
	B    *Broker
	Conn *Conn
}

// Build is for tests only.
func (f BatchFixture) Build() *Batch {
	return &Batch{b: f.B, conn: f.Conn}
}

// ConnFixture has the fields of a Conn that tests set.
type ConnFixture struct {
	B       *Broker
	S       *Session
	Version packets.Version
	Limits  *limits.Active
}

// Build is for tests only.
func (f ConnFixture) Build() *Conn {
	return &Conn{b: f.B, s: f.S, version: f.Version, limits: f.Limits}
}

// RoutedFixture has the fields of a Routed that tests set.
type RoutedFixture struct {
	Packet            *packets.Publish
	Publisher         string
	ID                core.ID
	Sequence          core.SequenceID
	Expires           int64
	Durability        ack.Durability
	Origin            *core.Origin
	Target            reroute.Target
	PossiblyDelivered bool
	GroupsOnly        bool
	SequenceFailed    bool
}

// Build is for tests only.
func (f RoutedFixture) Build() *Routed {
	return &Routed{
		packet:            f.Packet,
		publisher:         f.Publisher,
		id:                f.ID,
		sequence:          f.Sequence,
		expires:           f.Expires,
		durability:        f.Durability,
		origin:            f.Origin,
		target:            f.Target,
		possiblyDelivered: f.PossiblyDelivered,
		groupsOnly:        f.GroupsOnly,
		sequenceFailed:    f.SequenceFailed,
	}
}

// SubscriptionFixture has the fields of a Subscription that tests set.
type SubscriptionFixture struct {
	S          *Session
	Filter     string
	QoS        packets.QoS
	Watermarks *dedup.Watermarks
}

// Build is for tests only.
func (f SubscriptionFixture) Build() *Subscription {
	sub := newSubscription(f.Filter, f.QoS, nil)
	sub.s, sub.watermarks = f.S, f.Watermarks
	return sub
}

// WillFixture has the fields of a Will that tests set.
type WillFixture struct {
	B       *Broker
	Client  ClientInfo
	Message Message
	Delay   time.Duration
	Epoch   uint64
}

// Build is for tests only.
func (f WillFixture) Build() *Will {
	return &Will{b: f.B, client: f.Client, message: f.Message, delay: f.Delay, epoch: f.Epoch}
}
