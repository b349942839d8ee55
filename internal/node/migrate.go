package node

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/migrate"
	"github.com/shoalmq/shoal/internal/state/fsm"
)

// A log that the first release has written is migrated in place, without changing its files:
//
//  1. While a node replays entries of that release, migrate.FirstLog follows them. A node of this
//     version that joins the cluster then is a member of raft, but serves no clients.
//  2. When no member runs the first release any more, a node proposes fsm.MigrateCommand.
//  3. At that entry every node converts the state, and all members join anew.
//
// The old entries stay until the next snapshot, which has the converted state. So a node that
// crashes at any step finds the same log again, and comes to the same result.
//
// The release 0.2 started on such a log without a migration, and stored new data in it. That
// data must not be lost either. So package fsm gets the old entries too, and skips those that it
// cannot read, as that release did. If a command of that release follows, its state counts.

// migration is the state of that procedure. Only Apply's goroutine uses it, except for waiting.
type migration struct {
	state *migrate.FirstLog // nil unless the log has entries of the first release that still count
	// members has all members while state is set, and after that those of the first release.
	members map[string]membership.Node
	// waiting is nil unless state is set. It then has what prevents step 2, or nil.
	waiting atomic.Pointer[error]
	// wills are commands for the node that restores the sessions from a shared store.
	wills atomic.Pointer[[][]byte]
}

// migrationInterval is the time between two attempts at step 2, and migrationReminder between two
// log lines about what prevents it.
const (
	migrationInterval = 100 * time.Millisecond
	migrationReminder = 30 * time.Second
)

var errMigrating = errors.New("shoal: the data of release 0.1 is not migrated yet")

// isFirstRelease reports whether a node runs the first release, which had no AttributeSessions.
func isFirstRelease(node membership.Node) bool {
	return node.Attributes[membership.AttributeRun] != "" &&
		node.Attributes[membership.AttributeSessions] == ""
}

// isPending reports whether the log needs a migration. It may be called on any goroutine.
func (m *migration) isPending() bool { return m.waiting.Load() != nil }

// wroteFirstFormat reports whether the commands of a member have the first format.
func (m *migration) wroteFirstFormat(name string) bool { return isFirstRelease(m.members[name]) }

// restore starts with a snapshot of the first release, or ends the procedure if state is nil.
func (m *migration) restore(state *migrate.FirstLog) {
	m.state = state
	m.members = make(map[string]membership.Node)
	if state != nil {
		for _, name := range state.Members() {
			m.members[name] = membership.Node{
				Name: name, Attributes: map[string]string{membership.AttributeRun: "unknown"},
			}
		}
	}
	m.update()
}

// nodeUp follows a NodeUp. isFirst says that the cluster has had no node of a later release.
func (m *migration) nodeUp(node membership.Node, isFirst bool) {
	if m.state == nil && isFirst && isFirstRelease(node) {
		m.restore(migrate.NewFirstLog())
	}
	if m.state == nil {
		delete(m.members, node.Name)
		return
	}
	m.members[node.Name] = node
	m.state.NodeUp(node.Name)
	m.update()
}

func (m *migration) nodeDown(name, successor string) {
	delete(m.members, name)
	if m.state != nil {
		m.state.NodeDown(name, successor)
		m.update()
	}
}

func (m *migration) update() {
	if m.state == nil {
		m.waiting.Store(nil)
		return
	}
	m.waiting.Store(new(m.obstacle()))
}

// obstacle returns what prevents the migration, with the remedy, or nil.
func (m *migration) obstacle() error {
	shared, known := m.state.UsesSharedStore()
	var mode string
	for _, name := range slices.Sorted(maps.Keys(m.members)) {
		has := m.members[name].Attributes[membership.AttributeSessions]
		switch {
		case m.wroteFirstFormat(name):
			return fmt.Errorf("node %s runs release %s, which cannot work together with this "+
				"version: stop all nodes of that release, and start them with this version",
				name, migrate.FirstRelease)
		case known && shared && has != membership.SessionsInStore:
			return fmt.Errorf("release %s kept the sessions in a shared store: "+
				"start node %s with WithStorage (-storage) of that store", migrate.FirstRelease, name)
		case known && !shared && has == membership.SessionsInStore:
			return fmt.Errorf("release %s kept the sessions in the replicated log: "+
				"start node %s without the shared store", migrate.FirstRelease, name)
		case mode != "" && has != mode:
			return fmt.Errorf("node %s keeps sessions in a %s, and others in a %s: "+
				"give all nodes the same storage", name, has, mode)
		}
		mode = has
	}
	return nil
}

// applyBeforeMigration applies a command while a migration is pending. It returns false if the
// command shows that the cluster has gone on without one, and is to be applied as usual.
func (n *clusterNode) applyBeforeMigration(index uint64, from string, cmd []byte) bool {
	m := &n.migration
	switch {
	case m.wroteFirstFormat(from):
		if err := m.state.Apply(from, cmd); err != nil {
			n.halt(index, from, fmt.Errorf("release %s wrote it: %w", migrate.FirstRelease, err))
		}
		n.State().Apply(index, from, cmd)
	case bytes.Equal(cmd, fsm.MigrateCommand()):
		m.state.Skip()
		n.State().Apply(index, from, cmd)
		if m.obstacle() == nil {
			n.migrate(index, from)
		}
	default:
		n.Log().Warn("release 0.2 has run on data of release 0.1 without a migration; "+
			"the sessions from before are not restored",
			"node", n.Name(), "index", index)
		m.state = nil
		m.update()
		if self, ok := m.members[n.Name()]; ok && n.IsSelf(self) {
			n.halt(index, from, errors.New("release 0.2 wrote it while this node waited for a "+
				"migration; restart this node"))
		}
		return false
	}
	return true
}

// migrate is step 3.
func (n *clusterNode) migrate(index uint64, from string) {
	m := &n.migration
	state, members := m.state, m.members
	n.clearReplicated()
	wills, err := state.Convert(n.State(), index)
	if err != nil {
		n.halt(index, from, fmt.Errorf("the data of release %s cannot be converted: %w",
			migrate.FirstRelease, err))
		return
	}
	m.wills.Store(&wills)
	m.restore(nil)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		(*stateMachine)(n).NodeUp(index, members[name])
	}
	if n.IsUp() {
		n.Log().Info("the data of release 0.1 is migrated", "node", n.Name())
		if n.Replicator().Serving() {
			n.logServing()
		}
	}
}

// proposeMigration is step 2. It returns when the migration is over, or this node stops.
func (n *clusterNode) proposeMigration() {
	var reminder syncx.Seldom
	for began := time.Now(); !n.halted.Load() && n.Sleep(migrationInterval); {
		obstacle := n.migration.waiting.Load()
		switch {
		case obstacle == nil:
			return
		case *obstacle == nil:
			_, _ = n.Replicator().Propose(n.Context(), fsm.MigrateCommand()) // or once more
		case time.Since(began) > membership.LeaseWait && reminder.Due(migrationReminder):
			// Until then, nodes that have stopped may simply not be evicted yet.
			n.Log().Error("this node does not serve clients, because the data of the cluster "+
				"cannot be migrated yet", "node", n.Name(), "error", *obstacle)
		}
	}
}
