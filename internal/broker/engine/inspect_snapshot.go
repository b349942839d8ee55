package engine

import (
	"net"

	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/broker/view"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Snapshot is a session at one moment, except for its subscriptions and messages. Package inspect
// makes lists, texts and explanations of it.
type Snapshot struct {
	view.ClientDetail
	Beginning view.Beginning
	Login     Login
	Delivery  Delivery
}

// Snapshot describes the session, and removes no message. payloads includes that of the will.
func (s *Session) Snapshot(payloads bool) Snapshot {
	s.mu.Lock()
	now := Snapshot{Beginning: s.beginning(), Login: s.login(), Delivery: s.delivery()}
	var remote net.Addr
	now.ClientDetail, remote = s.detail()
	w := s.will
	s.mu.Unlock()
	if remote != nil { // its methods may be user code
		now.Address = remote.String()
	}
	if w == nil {
		w = s.replicatedWill()
	}
	now.Will, now.WillDelay = w.describe(payloads)
	return now
}

// Delivery has what decides the fate of the next message for a session.
type Delivery struct {
	Conn     core.Conn // the present or the last one
	Queue    core.Fill
	Listed   int       // the bytes of Queue that came from the list of broadcasts
	Missed   core.Size // the broadcasts that wait in the list
	WhenFull limits.QueuePolicy
	// Charge is a copy, or nil if no limit that queues share keeps a message out.
	Charge *quota.Charge

	IsProtected bool // the queue drops nothing at its limits
	Refuses     bool // the queue is full, and refuses publishers; see Session.ReviewRoom
	WindowFull  bool // no further message may be in flight
	OutboxFull  bool // for QoS 0
	BacklogFull bool // and a message would add to it
	StoreFails  bool // and the session would have to store a message
	Intercepted bool // there is a DeliverInterceptor
	UpgradesQoS bool // see Compatibility
}

// delivery is called with s.mu held.
func (s *Session) delivery() Delivery {
	b := s.b
	d := Delivery{
		Conn: s.queue.Conn(), Queue: s.queue.Fill(b.Nano()), Listed: s.queue.ListedBytes(),
		Missed: s.missedSize(), WhenFull: s.limits.WhenFull,
		IsProtected: s.isProtected(), Refuses: s.isRefusing(),
		Intercepted: b.hooks.InterceptDeliver != nil, UpgradesQoS: b.cfg.Compatibility.UpgradeQoS,
	}
	if !s.keepsUp() {
		d.Charge = new(s.charge)
	}
	if c := s.conn; c != nil {
		d.WindowFull = s.queue.InFlight() > 0 && !s.queue.HasRoom(b.Nano())
		c.mu.Lock()
		d.OutboxFull = c.unsentBytes() >= s.limits.QoS0Bytes || c.qos0.IsOverloaded()
		c.mu.Unlock()
	}
	if s.isPersistent() {
		d.BacklogFull = (s.conn == nil || s.queue.Paged() != nil) && b.backlog.IsReached()
		d.StoreFails = b.isStoreFailing(s.clientID)
	}
	return d
}

// Login is what a session knows of its client's login.
type Login struct {
	ClientID, Mount, User string
	// Principal is that of the present or the last connection, or nil.
	Principal *access.Principal
	Realm     *access.Realm // of the session's creator
	// Named has only the name by which the Authenticator may find the user. It may be nil.
	Named *access.Principal
	// IsKnown is set if the session has had a connection to this process, or knows its creator.
	IsKnown  bool
	HasLogin bool // see Session.hasLogin
	IsAbsent bool
}

// login is called with s.mu held.
func (s *Session) login() Login {
	f, creator := s.connFacts(), s.creator.get()
	l := Login{
		ClientID: s.clientID, Mount: f.Mount, User: f.User, Principal: s.lastPrincipal(),
		Realm: access.StoredPrincipal(creator.Name).Realm, HasLogin: s.hasLogin(),
		IsKnown: s.conn != nil || s.lastConn != nil || creator.Known, IsAbsent: s.conn == nil,
	}
	if name, isKnown := s.nameToFind(); isKnown {
		l.Named = access.StoredPrincipal(name)
	}
	return l
}
