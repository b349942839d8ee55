package raftlog

import "time"

// Disposable is the part of Config for a disposable replica. The shared store decides which cluster
// it belongs to, and it gets a new Log for each.
type Disposable struct {
	// Founds makes this node create the cluster at once.
	Founds bool
	// Level is the one with which the cluster starts.
	Level int
	// WhyNoLeader returns the reason for an operator while this node knows no leader.
	WhyNoLeader func(unreached []string) string
}

// Abandon stops the Log without a word to the other nodes, because its cluster has ended. Commands
// fail as after an eviction. Close must not be running, and does nothing afterwards.
func (l *Log) Abandon() {
	l.beginStop()
	l.batcher.failFromNow(errEvicted)
	l.inFlight.close(0)
	// There is no time limit, since the next Log must not apply entries beside this one.
	var never <-chan time.Time
	if err := l.stop(never); err != nil {
		l.cfg.Logger.Debug("abandoning the log", "error", err)
	}
}

// leaveIfPossible is leave for a disposable replica. If it cannot leave, the others remove it, or
// form a new cluster.
func (l *Log) leaveIfPossible() {
	if !l.currentVoters().hasQuorum() {
		return
	}
	if err := l.leave(); err != nil {
		l.cfg.Logger.Debug("leaving", "error", err)
	}
}
