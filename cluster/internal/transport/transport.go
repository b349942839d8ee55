package transport

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal"
)

const (
	// rpcTimeout limits the duration of one request of raft. For a snapshot, it grows with the
	// size.
	rpcTimeout = 5 * time.Second
	// appendRetryMin and appendRetryMax are the shortest and the longest pause between attempts to
	// reach a follower.
	appendRetryMin = 20 * time.Millisecond
	appendRetryMax = 500 * time.Millisecond
	noRoomPause    = 2 * time.Second // replaces them for a follower whose disk is full
	dialTimeout    = time.Second
	pooledConns    = 4
)

const (
	// MaxAppendEntries is the value that raft's configuration must have in the field of this name.
	MaxAppendEntries = 16
	// EntryBytes is the usual limit for the size of an entry. Requests with larger entries are
	// split.
	EntryBytes = 1 << 20
)

// Config is the configuration of a Transport. All fields must be set.
type Config struct {
	Self      shoal.Node
	Identity  *Identity
	Addresses *AddressBook
	Logs      raft.LogStore

	// Addr is the address at which other nodes reach this one. Accept and CloseListener belong to
	// the listener for it.
	Addr          string
	Accept        func() (net.Conn, error)
	CloseListener func() error
	// Find returns the Addr of another node, and Dial connects to it.
	Find func(name string) (addr string, err error)
	Dial func(ctx context.Context, addr string) (net.Conn, error)

	// Expand calls send with a snapshot of this node in the form for another node, and with how
	// much longer that is. It may be nil.
	Expand Expander
	// MakeRoom is called with the size of a snapshot that this node is about to install. After an
	// error it refuses the snapshot. MakeRoom may be nil.
	MakeRoom func(size int64) error

	// VoteAnswered gets the time that a node has needed to answer a request for its vote. It may be
	// nil.
	VoteAnswered func(took time.Duration)

	ElectionTimeout time.Duration
	Logger          hclog.Logger
}

// Expander is the type of Config.Expand.
type Expander func(snapshot io.Reader, send func(whole io.Reader, growth int64) error) error

var errNoVote = errors.New("this node has restarted without its log, or with less than it had, and does not vote before it has caught up")

// Transport is raft's network transport with these additions:
//
//   - It records when a quorum has last answered, which determines the leader's own lease.
//   - It tells followers early what is committed.
//   - It keeps trying to reach a follower that does not answer. After a long absence, raft alone
//     would pause for up to 10 s, and a node that returns would have to wait for that.
//   - It keeps a node that has lost its log from voting and from becoming a candidate.
//   - It handles requests that overlap the snapshot of this node; see snapshotLog.
type Transport struct {
	*raft.NetworkTransport
	layer        *streamLayer
	logs         *snapshotLog
	expand       Expander
	makeRoom     func(size int64) error
	voteAnswered func(took time.Duration)
	local        *localRaft
	consumer     chan raft.RPC
	ctx          context.Context
	cancel       context.CancelFunc
	wg           sync.WaitGroup
	votingRight  atomic.Uint32 // a VotingRight
	preVotes     preVotes
	// isFounder reports whether this node has promised to help create its cluster. It cannot have
	// voted in a cluster that did not exist when the node started, so it votes regardless of
	// votingRight.
	isFounder func() bool
	// isLeader reports whether this node is the leader in term, and id is one of its servers.
	isLeader func(term uint64, id raft.ServerID) bool
	// isFollower reports whether this node is a follower in term.
	isFollower func(term uint64) bool
	// voters returns the voters of raft's configuration.
	voters func() []raft.ServerID
	// installErr is why the last snapshot of the leader could not be installed.
	installErr atomic.Pointer[error]

	mu        sync.Mutex
	closed    bool
	followers map[raft.ServerID]*follower
}

// New returns a Transport, which accepts connections at once. It passes requests on after Start.
func New(cfg Config) *Transport {
	layer := &streamLayer{
		self: cfg.Self, addresses: cfg.Addresses, id: cfg.Identity,
		addr: raft.ServerAddress(cfg.Addr), accept: cfg.Accept, close: cfg.CloseListener,
		find: cfg.Find, dial: cfg.Dial, conns: make(map[*outboundConn]struct{}),
	}
	layer.ctx, layer.cancel = context.WithCancel(context.Background())
	t := newTransport(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: byName{},
		Logger:                cfg.Logger,
		Stream:                layer,
		MaxPool:               pooledConns,
		Timeout:               rpcTimeout,
	}), layer, cfg.Logs)
	t.expand, t.makeRoom = cfg.Expand, cfg.MakeRoom
	t.voteAnswered = cfg.VoteAnswered
	t.preVotes.validFor = preVoteLifetime(cfg.ElectionTimeout)
	return t
}

func newTransport(nt *raft.NetworkTransport, layer *streamLayer, logs raft.LogStore) *Transport {
	ctx, cancel := context.WithCancel(context.Background())
	local := new(localRaft)
	return &Transport{
		NetworkTransport: nt, layer: layer, logs: &snapshotLog{logs, local.appliedByRaft},
		local: local, consumer: make(chan raft.RPC), ctx: ctx, cancel: cancel,
		isFounder: layer.id.isFounder, isLeader: local.leads, isFollower: local.follows,
		voters: local.knownVoters, followers: make(map[raft.ServerID]*follower),
	}
}

// Logs returns the log store that raft must use with this Transport; see snapshotLog.
func (t *Transport) Logs() raft.LogStore { return t.logs }

// Start starts to pass requests on to r, which must have restored its snapshot.
func (t *Transport) Start(r *raft.Raft) {
	t.local.started.Store(r)
	t.wg.Go(t.consume)
}

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC { return t.consumer }

// consume passes requests on to raft, except for votes that this node must not cast.
func (t *Transport) consume() {
	var seen newestCandidate
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			_, snapshot := rpc.Command.(*raft.InstallSnapshotRequest)
			if !snapshot && t.hasNoRoom() {
				rpc.Respond(nil, errNoRoom)
				continue
			}
			if !t.filterVoteRequest(rpc.Command, &seen) {
				rpc.Respond(nil, errNoVote)
				continue
			}
			switch req := rpc.Command.(type) {
			case *raft.AppendEntriesRequest:
				t.logs.trimRequest(req)
			case *raft.InstallSnapshotRequest:
				if !t.admitSnapshot(rpc, req) {
					continue
				}
				t.prepareInstall(&rpc, req)
			}
			select {
			case t.consumer <- rpc:
			case <-t.ctx.Done():
				rpc.Respond(nil, raft.ErrTransportShutdown)
				return
			}
		case <-t.ctx.Done():
			return
		}
	}
}

// Stop ends all calls that wait for other nodes, so that raft can stop.
func (t *Transport) Stop() {
	t.mu.Lock()
	t.closed = true
	t.mu.Unlock()
	t.cancel()
	t.layer.closeAll()
}

// Close implements raft.WithClose. raft calls it after it has stopped.
func (t *Transport) Close() error {
	t.Stop()
	err := t.NetworkTransport.Close()
	t.NetworkTransport.CloseStreams()
	t.wg.Wait()
	return err
}

// SetHeartbeatHandler implements raft.Transport. raft handles heartbeats on the goroutine of their
// connection, so that they do not wait for its disk. A heartbeat that changes the state of raft is
// handled in turn with the other requests instead: raft writes the new term to the disk before it
// notes the leader, and may have become a candidate when a disk that blocked works again. It would
// then be a candidate that knows a leader, and refuse its vote to every other one.
func (t *Transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) { t.heartbeat(rpc, handle) })
}

func (t *Transport) heartbeat(rpc raft.RPC, handle func(raft.RPC)) {
	if t.hasNoRoom() {
		rpc.Respond(nil, errNoRoom)
		return
	}
	if req, ok := rpc.Command.(*raft.AppendEntriesRequest); ok && t.isFollower(req.Term) {
		handle(rpc)
		return
	}
	select {
	case t.consumer <- rpc:
	case <-t.ctx.Done():
		rpc.Respond(nil, raft.ErrTransportShutdown)
	}
}

// localRaft answers questions about the raft of this node. raft uses its transport and its log
// while it starts, so each method also has an answer for the time before Start.
type localRaft struct{ started atomic.Pointer[raft.Raft] }

// leads reports whether this node is the leader in a term, and has a server in its configuration.
func (l *localRaft) leads(term uint64, id raft.ServerID) bool {
	r := l.started.Load()
	if r == nil || r.State() != raft.Leader || r.CurrentTerm() != term {
		return false
	}
	future := r.GetConfiguration()
	if future.Error() != nil {
		return false
	}
	servers := future.Configuration().Servers
	return slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == id })
}

// follows reports whether this node is a follower in term.
func (l *localRaft) follows(term uint64) bool {
	r := l.started.Load()
	return r != nil && r.State() == raft.Follower && r.CurrentTerm() == term
}

// term returns the term of this node.
func (l *localRaft) term() uint64 {
	if r := l.started.Load(); r != nil {
		return r.CurrentTerm()
	}
	return 0
}

// knownVoters returns the voters of the latest configuration that this node has.
func (l *localRaft) knownVoters() (voters []raft.ServerID) {
	r := l.started.Load()
	if r == nil {
		return nil
	}
	for _, s := range r.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			voters = append(voters, s.ID)
		}
	}
	return voters
}

// appliedByRaft is snapshotLog.applied. It returns 0 while raft starts.
func (l *localRaft) appliedByRaft() uint64 {
	if r := l.started.Load(); r != nil {
		return r.AppliedIndex()
	}
	return 0
}
