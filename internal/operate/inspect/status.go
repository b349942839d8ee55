package inspect

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// The values of NodeStatus.State and ClusterStatus.Health, which are those of package shoal.
const (
	nodeServing     = "serving"
	nodeDraining    = "draining"
	nodeNotServing  = "not_serving"
	nodeUnreachable = "unreachable"
	nodeMissing     = "missing"
	nodeWitnessing  = "witnessing"

	healthOK       = "ok"
	healthDegraded = "degraded"
	healthDown     = "down"
)

// A node counts as a problem if it is this many log entries behind, or if its disk has less than a
// twentieth, and less than this many bytes, free.
const (
	problemLag  = 10_000
	problemFree = 1 << 30
)

// Status returns the state of all nodes.
func (in *Inspector) Status(ctx context.Context) (ClusterStatus, error) {
	if err := in.beginLocal(ctx); err != nil {
		return ClusterStatus{}, err
	}
	nodes := make(map[string]*NodeStatus)
	s := ClusterStatus{Clustered: in.cluster != nil, Self: in.b.NodeName()}
	var applied uint64
	apart := make(map[string][]string) // the nodes that report each statusAnswer.Problem
	commons := make(map[string]*common)
	for _, r := range askAll(ctx, append(in.members(), in.witnesses()...), in.status, none{}) {
		n := r.answer.NodeStatus
		s.addBridges(r.node, &r.answer)
		if r.answer.Common != nil && n.State == nodeServing {
			commons[r.node] = r.answer.Common
		}
		for _, problem := range r.answer.Problems {
			if !slices.Contains(s.Problems, problem) {
				s.Problems = append(s.Problems, problem)
			}
		}
		for _, warning := range r.answer.Warnings {
			if !slices.Contains(s.Warnings, warning) { // several nodes may warn of one tenant
				s.Warnings = append(s.Warnings, warning)
			}
		}
		if p := r.answer.Problem; p != "" {
			apart[p] = append(apart[p], r.node)
		}
		if r.err != nil {
			n = NodeStatus{State: nodeUnreachable, Reason: unanswered(r.node, r.err).Reason}
		} else if r.node != in.b.NodeName() {
			n.RoundTrip = r.took
		}
		n.Name = r.node
		nodes[r.node] = &n
		applied = max(applied, n.AppliedIndex)
	}
	if ctx.Err() != nil {
		return ClusterStatus{}, ctx.Err()
	}
	if s.Clustered {
		in.addReport(&s, nodes)
	}
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		if n := nodes[name]; n.Answered {
			n.Lag = applied - n.AppliedIndex
		}
		s.Nodes = append(s.Nodes, *nodes[name])
	}
	if problem := in.unfinishedRestore(); problem != "" {
		s.Problems = append(s.Problems, problem)
	}
	if problem := in.fullTables(); problem != "" {
		s.Problems = append(s.Problems, problem)
	}
	s.Problems = append(s.Problems, differences(commons)...)
	if warning := in.pendingUpgrade(); warning != "" {
		s.Warnings = append(s.Warnings, warning)
	}
	s.judge()
	s.addApart(apart)
	return s, nil
}

// addApart adds what keeps nodes apart, with the nodes that report it. It is the first problem if a
// node does not serve, since it is the likely cause. Otherwise it is about a stranger.
func (s *ClusterStatus) addApart(reporters map[string][]string) {
	lacksNode := slices.ContainsFunc(s.Nodes, func(n NodeStatus) bool {
		return !n.Answered || n.State == nodeNotServing
	})
	for _, problem := range slices.Sorted(maps.Keys(reporters)) {
		text := fmt.Sprintf("%s (seen by %s)", problem, strings.Join(reporters[problem], ", "))
		if lacksNode {
			s.Problems = slices.Insert(s.Problems, 0, text)
		} else {
			s.Warnings = append(s.Warnings, text)
		}
	}
}

// fullTables returns the problem of tables that have no space for a large write, or "".
func (in *Inspector) fullTables() string {
	limit := in.describers.tableLimit
	_, used := in.b.Tables().Total()
	if limit == 0 || limit-used > min(limit/3, 512<<10) {
		return ""
	}
	return setting.Sprintf(in.b.Logger(), "the tables have %d of %d bytes, so new users, delayed "+
		"messages and clients in presence may be refused: delete records, or raise {WithTableLimit}",
		used, limit)
}

// unfinishedRestore returns the problem of a restore that has started and not ended, or
// "".
func (in *Inspector) unfinishedRestore() string {
	marks := in.b.Tables().List(inventory.RestoreTable, "", "", 1)
	if len(marks) == 0 {
		return ""
	}
	return fmt.Sprintf("the restore of %s has not finished: unless it still runs, the broker has "+
		"only a part of it; restore it again with --replace", marks[0].Value())
}

// addReport adds what this node knows of the cluster: the roles, and the nodes that are missing.
func (in *Inspector) addReport(s *ClusterStatus, nodes map[string]*NodeStatus) {
	report := in.report()
	s.Leader, s.Majority = report.Leader, report.Majority
	if len(report.Nodes) > 0 {
		s.Level = in.cluster.Level()
	}
	for name, reference := range in.cluster.State().References() {
		if n := nodes[name]; n != nil {
			n.ServerReference = reference
		}
	}
	for _, r := range report.Nodes {
		name := r.Node.Name
		n := nodes[name]
		if n == nil || !n.Answered && !in.cluster.IsMember(name) && !r.Node.IsWitness() {
			n = &NodeStatus{
				Name: name, State: nodeMissing, MissingSince: in.cluster.DownSince(name),
				Reason: "it has failed or stopped, or has not joined yet",
			}
			nodes[name] = n
		}
		n.Voter = r.Voter
		n.Leader = name == s.Leader
		n.Attributes = maps.Clone(r.Node.Attributes)
		n.Witness = n.Witness || r.Node.IsWitness()
	}
}

func (in *Inspector) serveStatus(context.Context, none) (statusAnswer, error) {
	facts := in.b.NodeFacts()
	report := in.report()
	heap := memory.Metric("/memory/classes/heap/objects:bytes")
	n := NodeStatus{
		State: nodeServing, Answered: true, Version: release.Version(), StartedAt: facts.StartedAt,
		Time: time.Now().Round(0), Listeners: facts.Listeners, AppliedIndex: report.AppliedIndex,
		Disk: cmp.Or(report.Disk, facts.Disk), StoreFailing: facts.StoreFailing,
		Goroutines: runtime.NumGoroutine(), HeapBytes: heap, Metrics: in.b.Metrics(),
		Open: report.Open, CPUTime: cpuTime(), Shards: facts.Shards, Witness: in.isWitness(),
	}
	switch {
	case n.Witness && in.cluster.IsReady():
		n.State = nodeWitnessing
	case !facts.Serving:
		n.State = nodeNotServing
		n.Reason = in.cluster.WhyNotServing()
	case facts.Draining:
		n.State = nodeDraining
		n.Reason = "it is drained, and accepts no connections until it is undrained or restarted"
	case facts.Failure != nil:
		n.Reason = facts.Failure.Error()
	}
	answer := statusAnswer{NodeStatus: n, Bridges: in.describers.bridges(), Problem: report.Problem}
	if warnings := in.describers.warnings.Load(); warnings != nil {
		answer.Warnings = (*warnings)()
	}
	if report.Warning != "" {
		answer.Warnings = append(answer.Warnings, report.Warning)
	}
	if skew := in.b.Clock().Skew(); skew != 0 {
		answer.Warnings = append(answer.Warnings, fmt.Sprintf("the system clock differs by %v from "+
			"the broker's time; synchronise the clocks of all nodes", skew.Round(time.Second)))
	}
	answer.Warnings = append(answer.Warnings, in.memoryWarnings()...)
	answer.Warnings = append(answer.Warnings, in.b.Tenants().Warnings()...)
	answer.Warnings = append(answer.Warnings, in.b.StoreWarnings()...)
	limits := in.b.LimitStatus()
	answer.Warnings = append(answer.Warnings, limits.Warnings...)
	answer.Problems = limits.Problems
	in.addWiring(&answer)
	return answer, nil
}

// judge sets Health, and completes Problems and Warnings. The problems of bridges go to the end,
// because they may follow from the others.
func (s *ClusterStatus) judge() {
	ofBridges := s.Problems
	s.Problems = nil
	if s.Majority > 0 && s.Leader == "" {
		s.Problems = append(s.Problems, fmt.Sprintf("node %s knows no leader; an election needs %d "+
			"voters", s.Self, s.Majority))
	}
	s.Health = healthDown
	var open []string
	for i := range s.Nodes {
		n := &s.Nodes[i]
		s.Problems = append(s.Problems, n.problems()...)
		if n.State == nodeServing {
			s.Health = healthOK
		}
		if n.Open {
			open = append(open, n.Name)
		}
	}
	s.Problems = append(s.Problems, s.shardProblems()...)
	if !slices.ContainsFunc(s.Nodes, func(n NodeStatus) bool { return !n.Witness }) {
		s.Problems = append(s.Problems, "the cluster has only witnesses, which serve no clients: "+
			"start nodes that are not witnesses")
	}
	s.Problems = append(s.Problems, ofBridges...)
	if len(open) > 0 {
		s.Warnings = append(s.Warnings, fmt.Sprintf("the cluster is open: whoever reaches the ports "+
			"of %s can read and change everything; give all nodes the same secret",
			strings.Join(open, ", ")))
	}
	if s.Health == healthOK && len(s.Problems) > 0 {
		s.Health = healthDegraded
	}
}

// shardEffects says what each problem of a shard means.
var shardEffects = map[string]string{
	kv.ShardFailing: "messages for its sessions wait, and are refused after a few seconds",
	kv.ShardFull:    "messages for its sessions are refused; give it more memory, or add a shard",
	kv.ShardSlow:    "messages for its sessions are acknowledged late",
}

// shardProblems names each problem of a shard once, with the nodes that see it.
func (s *ClusterStatus) shardProblems() (list []string) {
	type problem struct{ shard, kind string }
	nodes := make(map[problem][]string)
	for i := range s.Nodes {
		for shard, kind := range s.Nodes[i].Shards {
			p := problem{shard, kind}
			if kind != "" {
				nodes[p] = append(nodes[p], s.Nodes[i].Name)
			}
		}
	}
	for p, names := range nodes {
		list = append(list, fmt.Sprintf("shard %s of the store is %s for %s: %s", p.shard, p.kind,
			strings.Join(names, ", "), shardEffects[p.kind]))
	}
	slices.Sort(list)
	return list
}

func (n *NodeStatus) problems() (list []string) {
	add := func(format string, args ...any) {
		who := "node " + n.Name
		if n.Name == "" {
			who = "the broker"
		}
		list = append(list, who+" "+fmt.Sprintf(format, args...))
	}
	switch {
	case n.State == nodeMissing && n.Witness:
		add("is a witness that is missing: start it, or replace it; if it runs, its /readyz says " +
			"why it cannot vote, such as a full disk")
	case n.State == nodeMissing:
		add("is missing: start it, or remove it from the cluster if it will not return")
	case n.State == nodeWitnessing:
	case n.State == nodeNotServing && n.Witness:
		add("is a witness that cannot vote at present: %s", n.Reason)
	case n.State != nodeServing:
		add("is %s: %s", strings.ReplaceAll(n.State, "_", " "), n.Reason)
	case n.Reason != "" && n.StoreFailing:
		add("is not ready: %s", n.Reason)
	case n.Reason != "":
		add("refuses new clients: %s", n.Reason)
	}
	if n.StoreFailing && len(n.Shards) == 0 {
		add("cannot write to its store, and refuses messages for persistent sessions")
	}
	m := &n.Metrics
	switch atLimit := m.BacklogLimit > 0 && m.BacklogBytes >= m.BacklogLimit; {
	case atLimit && n.Witness:
		add("is a witness without space for more backlog: give it a disk as large as the others have")
	case m.BacklogLimit == metrics.NoRoom:
		add("has no space for the messages of clients that are offline or behind, because a disk or " +
			"the store is nearly full: give it more space, or delete queues or retained messages")
	case atLimit:
		add("has a backlog at its limit of %d bytes, and refuses messages for clients that are "+
			"offline or behind: empty their queues, or raise WithBacklogLimit (limits.backlog-bytes)",
			m.BacklogLimit)
	}
	if d := n.Disk; d.Fault != "" {
		add("cannot write to its disk: %s", d.Fault)
	} else if d.FreeBytes < min(d.TotalBytes/20, problemFree) {
		add("has only %d MiB free on its disk", d.FreeBytes>>20)
	}
	if n.Lag >= problemLag {
		add("is %d entries behind in the replicated log; check its disk and its network", n.Lag)
	}
	return list
}
