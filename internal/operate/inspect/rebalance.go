package inspect

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/broker/engine"
)

// Rebalance plans a rebalance, and starts it unless dryRun is set.
func (in *Inspector) Rebalance(ctx context.Context, rate int, dryRun bool,
) (s RebalanceStatus, _ error) {
	switch err := in.begin(ctx); {
	case err != nil:
		return s, err
	case rate < 0:
		return s, invalid("the rate is %d; use connections per second, or 0 for the default", rate)
	case in.cluster == nil:
		return s, fmt.Errorf("%w: a single broker has no other node for its clients",
			errors.ErrUnsupported)
	}
	run, err := planRebalance(ctx, rebalancing{in}, rate)
	switch {
	case err != nil:
		return s, err
	case dryRun:
		return run.Status(), nil
	}
	self := in.b.NodeName()
	return in.rebalancer.Start(run, self, in.b.Logger(), func() error {
		all, err := askEvery(ctx, in, in.progress, false)
		for i := range all {
			if all[i].Running && all[i].Node != self {
				return errRebalanceBusy(all[i].Node)
			}
		}
		return err
	}, in.b.Spawn)
}

// RebalanceStatus describes the latest rebalance of the nodes that answer. With stop, it ends that
// first, and all nodes that could lead one must answer.
func (in *Inspector) RebalanceStatus(ctx context.Context, stop bool,
) (latest RebalanceStatus, _ error) {
	if err := in.beginLocal(ctx); err != nil {
		return latest, err
	}
	limited, cancel := withAnswerTimeout(ctx)
	defer cancel()
	if stop {
		limited, cancel = context.WithTimeout(ctx, actionTimeout)
		defer cancel()
	}
	latest.Summary = "no node remembers a rebalance"
	var silent []Unanswered
	for _, r := range askEach(limited, in.members(), in.progress, stop) {
		switch s := r.answer; {
		case r.err != nil:
			silent = append(silent, unanswered(r.node, r.err))
		case s.Running || !latest.Running && s.StartedAt.After(latest.StartedAt):
			latest = s
		}
	}
	// A rebalance needs all nodes, so the last one that is known may not be the silent node's.
	if len(silent) > 0 && (stop || !latest.Running) {
		return latest, &UnansweredError{silent}
	}
	return latest, nil
}

func (in *Inspector) serveProgress(ctx context.Context, stop bool) (_ RebalanceStatus, err error) {
	if stop {
		err = in.rebalancer.Stop(ctx)
	}
	return in.rebalancer.Status(), err
}

// askEvery returns the answers of all nodes, sorted by their names, or an error if one is missing.
func askEvery[Request, Answer any](ctx context.Context, in *Inspector, ask call[Request, Answer],
	r Request,
) (answers []Answer, _ error) {
	limited, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	for _, r := range askEach(limited, in.members(), ask, r) {
		if r.err != nil {
			return nil, &UnansweredError{[]Unanswered{unanswered(r.node, r.err)}}
		}
		answers = append(answers, r.answer)
	}
	return answers, nil
}

// rebalancing implements rebalanceCluster.
type rebalancing struct{ in *Inspector }

type loadRequest struct{ CountMovable bool }

func (c rebalancing) Loads(ctx context.Context, countMovable bool) ([]nodeLoad, error) {
	return askEvery(ctx, c.in, c.in.load, loadRequest{countMovable})
}

func (in *Inspector) serveLoad(_ context.Context, r loadRequest) (nodeLoad, error) {
	facts := in.b.NodeFacts()
	name := in.b.NodeName()
	l := nodeLoad{
		Node: name, Now: time.Now().Round(0), Serving: facts.Serving && !facts.Draining,
		Full: facts.Failure != nil, Connected: int(in.b.Counters().Online.Load()),
	}
	if l.Serving {
		l.Reference = in.cluster.State().References()[name]
	}
	if r.CountMovable {
		lasting, others := in.redirectable(l.Now)
		l.Movable = len(lasting) + len(others)
	}
	return l, nil
}

// redirectable returns the ClientIDs that a rebalance may disconnect: those whose sessions outlive
// their connections, and the others.
func (in *Inspector) redirectable(before time.Time) (lasting, others []string) {
	in.b.Sessions().From("", func(s *engine.Session) bool {
		switch ok, lasts := s.Redirectable(before); {
		case ok && lasts:
			lasting = append(lasting, s.ClientID())
		case ok:
			others = append(others, s.ClientID())
		}
		return true
	})
	return lasting, others
}

type candidatesRequest struct {
	Before time.Time
	Limit  int
}

func (c rebalancing) Candidates(ctx context.Context, node string, before time.Time, n int,
) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	return askNode(ctx, c.in, node, c.in.candidates, candidatesRequest{before, n})
}

// serveCandidates prefers the clients that lose no message while they are offline. Among equals it
// chooses by chance, because similar names often belong to the instances of one service.
func (in *Inspector) serveCandidates(_ context.Context, r candidatesRequest,
) (ids []string, _ error) {
	lasting, others := in.redirectable(r.Before)
	for _, list := range [][]string{lasting, others} {
		rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	}
	size := 0
	for _, id := range slices.Concat(lasting, others) {
		size += len(id)
		if len(ids) >= min(r.Limit, maxRebalanceRound) || size > maxPageBytes {
			break
		}
		ids = append(ids, id)
	}
	return ids, nil
}

type redirectRequest struct {
	Before  time.Time
	Clients []redirection
}

func (c rebalancing) Redirect(ctx context.Context, node string, before time.Time,
	clients []redirection,
) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	return askNode(ctx, c.in, node, c.in.redirect, redirectRequest{before, clients})
}

func (in *Inspector) serveRedirect(_ context.Context, r redirectRequest) (n int, _ error) {
	for _, c := range r.Clients {
		s := in.b.Sessions().Peek(c.ClientID)
		if s != nil && s.Redirect(r.Before, "the cluster is being rebalanced", c.Reference) {
			n++
		}
	}
	return n, nil
}
