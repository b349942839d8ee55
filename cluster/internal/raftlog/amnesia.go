package raftlog

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"
)

const (
	// amnesiaWait is how long a node that has lost its log waits for a leader before it votes.
	amnesiaWait = 10 * time.Second
	// amnesiaFile is an empty file. It exists while the log may lack entries that the node has
	// acknowledged. Without it, the log would seem complete after another restart.
	amnesiaFile = "catching-up"
)

// hasAmnesia reports whether the node with the files in dir had not caught up when it ended.
func hasAmnesia(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, amnesiaFile))
	return err == nil
}

// noteAmnesia creates the amnesiaFile in dir.
func noteAmnesia(dir string) error {
	return errors.Join(writeDurably(filepath.Join(dir, amnesiaFile), nil), syncDir(dir))
}

// suspendVote keeps this node from voting for now, also after a restart; see watchAmnesia.
func (l *Log) suspendVote() {
	l.transport.noVotes.Store(true)
	if l.cfg.Dir == "" {
		return
	}
	if err := noteAmnesia(l.cfg.Dir); err != nil {
		l.cfg.Logger.Warn("cannot record that this node has not caught up; do not restart it before it serves clients",
			"dir", l.cfg.Dir, "error", err)
	}
}

// resumeVote lets this node vote, because it has all entries that were committed.
func (l *Log) resumeVote() {
	l.transport.noVotes.Store(false)
	if l.cfg.Dir != "" {
		// If the file remains, the next run votes at most amnesiaWait later than it could.
		_ = os.Remove(filepath.Join(l.cfg.Dir, amnesiaFile))
	}
}

// watchAmnesia lets a node that has lost its log vote again when it has caught up, or after
// amnesiaWait without a leader. A node that is being rebuilt votes only when it has caught up. A
// node has caught up when it applies its own NodeUp, since this follows everything that was
// committed before.
func (l *Log) watchAmnesia(ctx context.Context) {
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
		if alone >= amnesiaWait && !l.stores.rebuilding {
			break
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
	}
	l.transport.noVotes.Store(false)
	if l.stores.rebuilding {
		if err := rebuilt(l.cfg.Dir); err != nil {
			l.cfg.Logger.Error("this node has copied all data, but cannot remove the file that says it has not; remove it by hand", "file", rebuildFile, "error", err)
			return
		}
		l.cfg.Logger.Info("this node has copied all data and votes again", "node", l.cfg.Self.Name)
	}
}
