package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/errs"
)

// Halt records why this node will serve no clients before it is restarted.
func (m *Member) Halt(reason string) { m.haltedBecause.Store(&reason) }

// report returns what the Replicator knows. A reason of Halt comes first, unless the disk is its
// cause.
func (m *Member) report() (r Report, ownFault bool) {
	if reporter, ok := m.replicator.(Reporter); ok {
		r = reporter.Report()
	}
	if r.Disk.Fault != "" {
		r.Reason = cmp.Or(r.Reason, "this node cannot write to its disk")
		return r, true
	}
	if why := m.haltedBecause.Load(); why != nil {
		r.Reason = *why
		return r, true
	}
	if why := m.waitsBecause.Load(); why != nil && !m.Serving() {
		r.Reason = cmp.Or(*why, r.Reason)
	}
	return r, false
}

const reasonNoMajority = "this node has no contact with the majority of its cluster"

// ReasonForClients returns why this node does not serve, without the names and addresses of nodes.
func (m *Member) ReasonForClients() string {
	if r, ownFault := m.report(); ownFault {
		return r.Reason
	}
	return reasonNoMajority
}

// WhyNotServing returns why this node does not serve clients, for an operator.
func (m *Member) WhyNotServing() string {
	r, _ := m.report()
	if r.Reason != "" {
		return r.Reason
	}
	if m.replicator.Serving() {
		return "this node is joining, and still restores its sessions"
	}
	if r.Problem != "" {
		return r.Problem
	}
	var missing []string
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, n := range r.Nodes {
		if _, seen := m.live[n.Node.Name]; n.Voter && !seen && n.Node.Name != m.self.Name {
			missing = append(missing, n.Node.Name)
		}
	}
	if len(missing) > 0 {
		return fmt.Sprintf("this node has no lease; these voters are missing: %v", missing)
	}
	return "this node has no lease: it is joining, or has no contact with the majority of its cluster"
}

// AwaitReady waits until IsReady returns true. Its error has the reason for an operator.
func (m *Member) AwaitReady(ctx context.Context) error {
	err := m.awaitReady(ctx)
	if e, ok := errs.As[*errs.Error](err); ok && errors.Is(err, errs.ErrNotServing) {
		e.Reason = m.WhyNotServing()
	}
	return err
}
