package transport

import (
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal/cluster/internal/wal"
)

// Identity is the identity of the cluster to which this node belongs: a random number that the
// first node has chosen. If two clusters were created by mistake, it keeps them from overwriting
// each other's logs.
//
// A node gets the identity with the first connection from a cluster, and belongs to the cluster
// when it has a log. Until then it takes the identity of any other cluster that connects, because
// the first one may be gone: when all nodes without a Dir restart, the last one of the old cluster
// still calls the first ones that are back. The identity does not change while raft handles a
// request, so that the log never gets entries of two clusters.
type Identity struct {
	stable raft.StableStore
	// hasNoLog reports whether this node has no log and no snapshot.
	hasNoLog func() bool

	// entering is full during enter, which may wait for the disk. Everything else needs only mu.
	entering chan struct{}

	mu       sync.Mutex
	id       uint64
	loaded   bool // this node had the identity when it started
	promised uint64
	users    int       // callers of enter that have not called exit yet
	called   time.Time // the last call of enter
}

// NewIdentity returns the identity of a node that has not loaded or been told one yet. hasNoLog
// reports whether the node has neither a log nor a snapshot.
func NewIdentity(stable raft.StableStore, hasNoLog func() bool) *Identity {
	return &Identity{stable: stable, hasNoLog: hasNoLog, entering: make(chan struct{}, 1)}
}

// Promise records the identity that a new cluster will have.
func (i *Identity) Promise(id uint64) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.promised = id
}

// isFounder reports whether this node has promised to help create its cluster.
func (i *Identity) isFounder() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.id != 0 && i.id == i.promised
}

// Load reads the identity of a node that has data.
func (i *Identity) Load() error {
	id, err := i.stable.GetUint64([]byte(wal.KeyCluster))
	if err != nil {
		return fmt.Errorf("reading the identity of the cluster: %w", err)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.id = id
	i.loaded = true
	return nil
}

// Get returns the identity, or 0 for a node that does not belong to a cluster yet.
func (i *Identity) Get() uint64 {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.isOpen() {
		return 0
	}
	return i.id
}

// isOpen reports whether this node may still belong to any cluster. The caller holds mu.
func (i *Identity) isOpen() bool { return i.id == 0 || !i.loaded && i.hasNoLog() }

// Invited reports whether a cluster has called this node within LostLogWait. This node then waits
// for the log of that cluster, and creates no other one.
func (i *Identity) Invited() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.id != 0 && time.Since(i.called) < LostLogWait
}

// Enter is called before raft does something for a cluster. It returns an error if this node
// belongs to another one. Otherwise the node belongs to no other cluster until exit is called.
func (i *Identity) Enter(id uint64) error {
	i.entering <- struct{}{}
	defer func() { <-i.entering }()
	i.mu.Lock()
	isOwn := id == i.id
	isFree := i.users == 0 && i.isOpen()
	i.mu.Unlock()
	switch {
	case id == 0:
		return errPreamble
	case isOwn:
	case !isFree:
		return errOtherCluster
	default:
		if err := i.stable.SetUint64([]byte(wal.KeyCluster), id); err != nil {
			return fmt.Errorf("keeping the identity of the cluster: %w", err)
		}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.id = id
	i.users++
	i.called = time.Now()
	return nil
}

// Exit ends what a successful Enter has started.
func (i *Identity) Exit() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.users--
}

// ResetVotes removes the term and the vote of a cluster that is gone. raft bootstraps no cluster
// while it has a term. The caller has entered the new cluster.
func (i *Identity) ResetVotes() error {
	for _, key := range []string{"CurrentTerm", "LastVoteTerm"} { // as raft names them
		if err := i.stable.SetUint64([]byte(key), 0); err != nil {
			return fmt.Errorf("removing the votes for an earlier cluster: %w", err)
		}
	}
	return nil
}
