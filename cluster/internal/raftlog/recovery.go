package raftlog

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/cluster/internal/transport"
	"github.com/shoalmq/shoal/cluster/internal/wal"
	"github.com/shoalmq/shoal/internal/base/clock"
)

// absentVoterWait is how long a node that has lost its log waits for a leader before it votes for
// any candidate. Entries are lost then if only a voter that is still away has them.
const absentVoterWait = time.Minute

// suspendVote keeps this node from voting for now, even after a restart; see watchCatchUp.
func (l *Log) suspendVote() {
	l.transport.SetVotingRight(transport.VotesNever)
	if l.cfg.Dir == "" {
		return
	}
	if err := wal.MarkCatchingUp(l.cfg.Dir); err != nil {
		l.cfg.Logger.Warn("cannot record that this node has not caught up; do not restart it before it serves clients",
			"dir", l.cfg.Dir, "error", err)
	}
}

// resumeVote lets this node vote, because it has all entries that were committed.
func (l *Log) resumeVote() {
	l.transport.SetVotingRight(transport.VotesAlways)
	if l.cfg.Dir != "" {
		// If the file remains, the next run votes later than it could.
		_ = wal.ClearCatchingUp(l.cfg.Dir)
	}
}

// watchCatchUp lets a node that has lost its log vote again when it has caught up, or step by step
// while there is no leader. A node that is being rebuilt votes only when it has caught up. A node
// has caught up when it applies its own NodeUp, since this follows everything that was committed
// before.
func (l *Log) watchCatchUp(ctx context.Context) {
	var watch clock.Stopwatch
	var leaderless time.Duration
	t := time.NewTicker(nodeUpPause)
	defer t.Stop()
	for {
		if l.incarnation.Load() != 0 {
			break
		}
		leaderless += watch.Tick(2 * nodeUpPause)
		if _, id := l.raft.LeaderWithID(); id != "" {
			leaderless = 0
		}
		if leaderless >= absentVoterWait && !l.stores.Rebuilding {
			break
		}
		if leaderless >= transport.LostLogWait && !l.stores.Rebuilding {
			l.transport.AllowUnanimousVotes()
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
	}
	l.transport.SetVotingRight(transport.VotesAlways)
	if l.stores.Rebuilding {
		if err := wal.MarkRebuilt(l.cfg.Dir); err != nil {
			l.cfg.Logger.Error("this node has copied all data, but cannot remove the file that says it has not; remove it by hand", "file", wal.RebuildFile, "error", err)
			return
		}
		l.cfg.Logger.Info("this node has copied all data and votes again", "node", l.cfg.Self.Name)
	}
}

// diskChanged isolates this node from raft while its disk does not work.
func (l *Log) diskChanged(fault error) {
	if damage := l.stores.Backlog.Damage(); damage != nil {
		l.cfg.Logger.Error("the backlog of this node is damaged; restart the node, which then copies everything from the other nodes", "error", damage)
		l.transport.Isolate(true)
		return
	}
	if fault != nil {
		l.cfg.Logger.Error("cannot write the replicated log to the disk; other nodes take over",
			"dir", l.cfg.Dir, "error", fault, "advice", l.diskReason())
		if l.stores.CanMakeRoom() {
			l.transport.IsolateUntilSnapshot()
		} else {
			l.transport.Isolate(true)
		}
		return
	}
	l.cfg.Logger.Info("the disk works again", "dir", l.cfg.Dir)
	l.transport.Isolate(false)
	l.renewSoon()
}
