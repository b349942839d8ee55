package raftlog

import (
	"context"
	"os"
	"path/filepath"
	"time"
)

const (
	// LostLogWait is how long a node that has lost its log waits for a leader before it votes for a
	// candidate to which all voters consent.
	LostLogWait = 10 * time.Second
	// absentVoterWait is how long such a node waits for a leader before it votes for any candidate.
	// Entries are lost then if only a voter that is still away has them.
	absentVoterWait = time.Minute
	// catchingUpFile is an empty file. It exists while the log may lack entries that the node has
	// acknowledged. Without it, the log would seem complete after another restart.
	catchingUpFile = "catching-up"
)

// suspendVote keeps this node from voting for now, also after a restart; see watchCatchUp.
func (l *Log) suspendVote() {
	l.transport.votingRight.Store(uint32(VotesNever))
	if l.cfg.Dir == "" {
		return
	}
	if err := MarkCatchingUp(l.cfg.Dir); err != nil {
		l.cfg.Logger.Warn("cannot record that this node has not caught up; do not restart it before it serves clients",
			"dir", l.cfg.Dir, "error", err)
	}
}

// resumeVote lets this node vote, because it has all entries that were committed.
func (l *Log) resumeVote() {
	l.transport.votingRight.Store(uint32(VotesAlways))
	if l.cfg.Dir != "" {
		// If the file remains, the next run votes later than it could.
		_ = os.Remove(filepath.Join(l.cfg.Dir, catchingUpFile))
	}
}

// watchCatchUp lets a node that has lost its log vote again when it has caught up, or step by step
// while there is no leader. A node that is being rebuilt votes only when it has caught up. A node
// has caught up when it applies its own NodeUp, since this follows everything that was committed
// before.
func (l *Log) watchCatchUp(ctx context.Context) {
	var watch stopwatch
	var alone time.Duration
	t := time.NewTicker(nodeUpPause)
	defer t.Stop()
	for {
		if l.incarnation.Load() != 0 {
			break
		}
		alone += watch.tick(2 * nodeUpPause)
		if _, id := l.raft.LeaderWithID(); id != "" {
			alone = 0
		}
		if alone >= absentVoterWait && !l.stores.Rebuilding {
			break
		}
		if alone >= LostLogWait && !l.stores.Rebuilding {
			l.transport.votingRight.CompareAndSwap(uint32(VotesNever), uint32(VotesIfUnanimous))
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
	}
	l.transport.votingRight.Store(uint32(VotesAlways))
	if l.stores.Rebuilding {
		if err := MarkRebuilt(l.cfg.Dir); err != nil {
			l.cfg.Logger.Error("this node has copied all data, but cannot remove the file that says it has not; remove it by hand", "file", RebuildFile, "error", err)
			return
		}
		l.cfg.Logger.Info("this node has copied all data and votes again", "node", l.cfg.Self.Name)
	}
}

// watchDisk keeps this node apart from raft while its disk does not work.
func (l *Log) watchDisk(ctx context.Context) {
	f := l.stores.Health
	t := time.NewTicker(probeInterval)
	defer t.Stop()
	apart := false
	for {
		trouble := f.Fault()
		if apart && f.hasFailed() {
			tried := make(chan struct{})
			go func() { // in the background, since the disk may never respond
				defer close(tried)
				f.recheck()
			}()
			select {
			case <-tried:
			case <-ctx.Done():
				return
			}
			trouble = f.Fault()
		}
		switch {
		case trouble != nil && !apart:
			l.cfg.Logger.Error("cannot write the replicated log to the disk; other nodes take over from this node until the disk works again", "dir", f.dir, "error", trouble)
			l.layer.isolate(true)
			apart = true
		case trouble == nil && apart:
			l.cfg.Logger.Info("the disk works again", "dir", f.dir)
			l.layer.isolate(false)
			l.renewSoon()
			apart = false
		}
		select {
		case <-t.C:
		case <-f.wake:
		case <-ctx.Done():
			return
		}
	}
}
