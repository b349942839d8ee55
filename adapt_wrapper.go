package shoal

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"log/slog"

	"github.com/shoalmq/shoal/internal/base/wrapped"
)

// This file restores what a program hides when it wraps package cluster or the StateMachine.

// spooler is raftlog.Spooler, with which package cluster keeps backlogs on its disk.
type spooler interface {
	UseSpool(store Storage, damaged func(error)) error
	ExpandSnapshot(snapshot *bufio.Reader) (growth int64, write func(io.Writer) error)
	SnapshotStored()
	WantsSnapshot() bool
	SpooledBytes() int64
}

// throughWrappers returns the context for Replicator.Start; see package wrapped.
func (g *guardedCluster) throughWrappers(ctx context.Context, own stateMachineAdapter,
) context.Context {
	return wrapped.With(ctx, func(sm StateMachine, level func() int) StateMachine {
		g.hiddenLevel.Store(&level)
		if _, isOwn := sm.(stateMachineAdapter); isOwn {
			return sm
		}
		guarded := guardedMachine{sm, g, own.ServingChanged}
		if !g.Stable() {
			return guarded
		}
		if !bytes.Equal(snapshotOf(guarded), snapshotOf(own)) {
			// ExpandSnapshot could not add the backlogs to such a snapshot for another node.
			g.panics.Log.Warn("a wrapper of the StateMachine changes snapshots, so this node keeps " +
				"backlogs in memory; if it has some on its disk, start it with an empty directory")
			return guarded
		}
		return struct {
			StateMachine
			spooler
		}{guarded, own}
	})
}

// snapshotOf returns the snapshot of a state machine that is still empty, or nil after an error.
func snapshotOf(sm StateMachine) []byte {
	var b bytes.Buffer
	write, err := sm.Snapshot()
	if err != nil || write(&b) != nil {
		return nil
	}
	return b.Bytes()
}

// levelBehindWrapper is FormatLevel for a Cluster that is no Reporter. It returns 0 if the level is
// not known.
func (g *guardedCluster) levelBehindWrapper() int {
	get := g.hiddenLevel.Load()
	if get == nil {
		return 0
	}
	if level := (*get)(); level >= wrapped.Level {
		return level
	}
	return 0
}

// warnWithoutLevels logs what a Cluster lacks that will never tell its format level.
func warnWithoutLevels(c Cluster, log *slog.Logger) {
	self, _ := c.Self() // New has checked it
	if _, ok := c.(Reporter); !ok && self.Attributes[wrapped.AttributeLevels] == "" {
		log.Warn("the Cluster lacks the methods of shoal.Reporter, so it stays at format level 1: " +
			"tables do not work, nor do built-in users, tenants, presence and delayed messages")
	}
}
