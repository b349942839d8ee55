package raftlog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/release"
)

// The level of the cluster changes by a log entry. The leader proposes it when all servers in
// raft's configuration support a later level. For servers that are offline, this is the level that
// they had when they were last up. So a node that was stopped, and comes back with or without its
// upgrade, can still be a member.
//
// A new cluster, or one that an old release has left behind, has a level below the range of this
// program. The leader then admits no node until it has raised the level into that range, and does
// not wait for servers that are offline. Raft has no connections to the nodes of such an old
// release, so this node cannot become their leader and raise the level beyond theirs.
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
			// This fails only when the node stops, and the next start tries again.
			_ = l.stores.RecordLevel()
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
	r := codec.NewReader(data)
	l := r.Uint()
	if r.Err() != nil || r.More() || l == 0 || l > format.MaxLevel {
		return errMalformed
	}
	at := int(l)
	if at <= f.level {
		return nil // the level never decreases
	}
	if at > f.levels.Newest {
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
	now, lowest := r.log.Level(), r.log.fsm.levels.Newest
	for _, s := range servers {
		lowest = min(lowest, r.log.newestLevelOf(string(s.ID)))
	}
	lowest = max(lowest, r.log.fsm.levels.Oldest)
	r.mu.Lock()
	ready := r.ready
	r.mu.Unlock()
	if !ready || lowest <= now {
		return nil
	}
	return r.log.applyHere(encodeLevel(lowest))
}

// newestLevelOf returns the newest level that a server supports, or 0 if that is not known. The log
// tells it, unless the level is so low that no node of this release can have come up.
func (l *Log) newestLevelOf(name string) int {
	f := l.fsm
	switch {
	case l.hasOwnLevel():
		f.mu.Lock()
		defer f.mu.Unlock()
		return f.newest[name]
	case name == f.self:
		return f.levels.Newest
	}
	announced, _ := format.ParseLevels(l.addresses.Attributes(name)[AttributeLevels])
	return announced.Newest
}

// hasOwnLevel reports whether the cluster has reached the range of this program.
func (l *Log) hasOwnLevel() bool { return l.Level() >= l.fsm.levels.Oldest }

// upgradeRemedy says how a cluster of an old release comes to this one.
const upgradeRemedy = "stop all nodes and start them with this release, or first upgrade all of " +
	"them to " + release.Previous

// whyTooOld describes the live nodes whose release is too old, or returns "" if there are none.
func (l *Log) whyTooOld() string {
	names := slices.DeleteFunc(l.addresses.Others(l.cfg.Self.Name),
		func(name string) bool { return !l.addresses.IsTooOld(name) })
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("a release before %s runs on %s, and cannot form a cluster with this one: %s",
		release.Previous, strings.Join(names, ", "), upgradeRemedy)
}

// whyLevelIsLow returns a reason if a leader of the previous release keeps the cluster at a level
// that this node does not support, and otherwise "".
func (l *Log) whyLevelIsLow(leader string) string {
	isRefused := leader == "" && l.unsupportedLevel.Load() != 0 // it was not even added to raft
	if answer := l.joinError.Load(); answer != nil {
		isRefused = isRefused || strings.Contains(*answer, errLevel.Error())
	}
	if l.hasOwnLevel() || !isRefused {
		return ""
	}
	return "the cluster has not reached the format of release " + release.Previous + ": " +
		upgradeRemedy + ", also those that are offline"
}

// checkLevel checks whether a node can be a member of the cluster. If it cannot, fits reports this
// once.
func (r *leaderTerm) checkLevel(n shoal.Node) error {
	announced := n.Attributes[AttributeLevels]
	supported, err := format.ParseLevels(announced)
	now := max(r.log.Level(), r.log.fsm.levels.Oldest)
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
	read := codec.NewReader(body)
	at := read.Uint()
	if read.Err() != nil {
		return errRequest
	}
	// A level that is too low may be about to rise. If it stays, whyLevelIsLow reports it.
	if l.unsupportedLevel.Swap(at) != at && l.isOutdated() {
		l.cfg.Logger.Error("the cluster refuses this node, because its version of the program does not support the format of the cluster; start a version that supports the level",
			"node", l.cfg.Self.Name, "level", at, "supports", l.fsm.levels.String())
	}
	return nil
}

// isOutdated reports whether a leader has refused this node because the cluster has a later level.
func (l *Log) isOutdated() bool {
	return l.unsupportedLevel.Load() > uint64(l.fsm.levels.Newest)
}
