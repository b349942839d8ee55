package raftlog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/level"
	"github.com/shoalmq/shoal/cluster/internal/nodecodec"
	"github.com/shoalmq/shoal/internal/base/release"
)

// The level of the cluster changes by a log entry. The leader proposes it when all servers in
// raft's configuration support a later level. For servers that are away, this is the level that
// they had when they were last up. So a node that was stopped, and comes back with or without its
// upgrade, can still be a member.
//
// A node that does not support the level is not admitted. If it was a server before, it reaches an
// entry that it does not support. From there on it applies nothing more, takes no snapshots and
// does not serve clients. But it still votes, since it need not understand the entries for that.

var errLevel = errors.New("raftlog: the node does not speak the level of the cluster")

// Level returns the level of the cluster that this node knows.
func (l *Log) Level() int { return l.fsm.currentLevel() }

// recordLevel waits until the cluster has the level of this program, and then writes the level to
// the node's files. Before that, the node may go back to the earlier release.
func (l *Log) recordLevel(ctx context.Context) {
	for {
		l.fsm.mu.Lock()
		now, changed := l.fsm.level, l.fsm.changed
		l.fsm.mu.Unlock()
		if now >= release.FormatLevel {
			_ = l.stores.RecordLevel() // it fails only when the node stops; the next start tries again
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (f *fsm) currentLevel() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.level
}

// stop makes this node apply no more entries. It is called on Apply's goroutine.
func (f *fsm) stop(index uint64, at int) {
	f.stopped.Store(true)
	f.log.Error("this version of the program does not support the format of its cluster, and does not serve clients; start a version that supports the level",
		"node", f.self, "index", index, "level", at, "supports", f.levels.String())
	f.onStop()
}

func encodeLevel(l int) []byte {
	return binary.AppendUvarint([]byte{entryVersion, kindLevel}, uint64(l))
}

func (f *fsm) applyLevel(index uint64, data []byte) error {
	l, rest, err := nodecodec.Uvarint(data)
	if err != nil || len(rest) > 0 || l == 0 || l > level.Max {
		return errMalformed
	}
	at := int(l)
	if at <= f.level {
		return nil // the level never decreases
	}
	if !f.levels.Supports(at) {
		f.stop(index, at)
		return nil
	}
	f.change(func() { f.level = at })
	f.onLevel(at)
	f.log.Info("all nodes support a later format of the cluster, which is now in use", "level", at)
	return nil
}

// stopped is called on Apply's goroutine when the state machine has stopped.
func (l *Log) stopped() {
	l.incarnation.Store(0)
	l.lease.drop()
	l.batcher.down()
}

// raiseLevel increases the level if all servers support a later one. Only reconcile may call it,
// because no server must be added meanwhile.
func (r *leaderTerm) raiseLevel() error {
	servers, err := r.log.servers()
	if err != nil {
		return err
	}
	f := r.log.fsm
	f.mu.Lock()
	lowest := f.levels.Newest
	now := f.level
	for _, s := range servers {
		newest := f.newest[string(s.ID)] // 0 if the server has never been up
		if r.log.addresses.WasWitness(string(s.ID)) {
			newest = max(newest, witnessLevel) // it cannot come up before that
		}
		lowest = min(lowest, newest)
	}
	f.mu.Unlock()
	r.mu.Lock()
	ready := r.ready
	r.mu.Unlock()
	if !ready || lowest <= now {
		return nil
	}
	return r.log.applyHere(encodeLevel(lowest))
}

// checkLevel checks whether a node can be a member of the cluster. If it cannot, fits reports this
// once.
func (r *leaderTerm) checkLevel(n shoal.Node) error {
	announced := n.Attributes[AttributeLevels]
	supported, err := level.Parse(announced)
	now := r.log.fsm.currentLevel()
	if err == nil && supported.Supports(now) {
		return nil
	}
	if _, logged := r.refused.LoadOrStore(n.Name, true); !logged {
		r.log.cfg.Logger.Error("a node is refused, because its version of the program does not support the format of the cluster; start a version that supports the level",
			"node", n.Name, "level", now, "supports", announced)
	}
	return fmt.Errorf("%w, %d: it speaks %s", errLevel, now, announced)
}

// serveUnsupportedLevel is called when a leader reports that this node cannot be a member of the
// cluster.
func (l *Log) serveUnsupportedLevel(body []byte) error {
	at, _, err := nodecodec.Uvarint(body)
	if err != nil {
		return errRequest
	}
	if l.unsupportedLevel.CompareAndSwap(0, at) {
		l.cfg.Logger.Error("the cluster refuses this node, because its version of the program does not support the format of the cluster; start a version that supports the level",
			"node", l.cfg.Self.Name, "level", at, "supports", l.fsm.levels.String())
	}
	return nil
}
