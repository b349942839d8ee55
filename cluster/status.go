package cluster

import (
	"cmp"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
)

// Status is the state of the cluster as one node sees it; see [Cluster.Status].
type Status struct {
	// Leader is the name of the leader, or empty if this node knows none.
	Leader string
	// Nodes are the members of the cluster, sorted by name.
	Nodes []shoal.Node
	// Voters are the names of the nodes that vote, sorted. They include nodes that are offline and
	// have not lost their vote; see Config.Voters.
	Voters []string
	// Missing are the voters that this node cannot see. Majority is how many voters the cluster
	// needs to work.
	Missing  []string
	Majority int
	// Seen are the names of the nodes that the Discovery reports, sorted. They include this
	// node, and nodes that are not members yet.
	Seen []string
	// Reason explains in plain English why this node does not serve clients, and what to do. It
	// is empty while the node serves, and for the first seconds after that. The node logs the
	// same text.
	Reason string
	// Serving reports whether this node holds a lease.
	Serving bool
	// Level is the version of the formats in which the nodes communicate: the newest that all of
	// them support, including those that are offline. See the section Restarts and upgrades of the
	// package documentation.
	Level int
	// AppliedIndex is the index of the last log entry that this node has applied.
	AppliedIndex uint64
}

// Status returns the state of the cluster as this node sees it.
func (c *Cluster) Status() Status {
	r := runningOf(c)
	if r == nil {
		return Status{}
	}
	s := r.log.State()
	return Status{
		Leader: s.Leader, Nodes: s.Nodes, Voters: s.Voters.Names, Missing: s.Voters.Missing,
		Majority: s.Voters.Majority,
		Seen:     s.Seen, Reason: s.Reason, Level: s.Level, Serving: r.log.Serving(),
		AppliedIndex: s.Applied,
	}
}

// FormatLevel implements shoal.Reporter. It follows the log also during Start, which applies
// entries already.
func (c *Cluster) FormatLevel() int { return max(1, int(c.level.Load())) }

// Report implements shoal.Reporter.
func (c *Cluster) Report() shoal.ClusterReport {
	r := runningOf(c)
	if r == nil {
		return shoal.ClusterReport{}
	}
	report := r.log.Report()
	report.Open = r.open
	report.Problem = cmp.Or(c.wrongSecret(), report.Problem)
	if c.cfg.Dir != "" {
		disk := diskspace.Of(c.cfg.Dir)
		report.Disk.TotalBytes, report.Disk.FreeBytes = uint64(disk.Total), uint64(disk.Free)
	}
	return report
}

// Now implements shoal.Timekeeper. Before Start it returns the time of this node's clock.
func (c *Cluster) Now() time.Time {
	if r := runningOf(c); r != nil {
		return r.log.Now()
	}
	return faults.Wall(c.cfg.Network)
}

// clockHandle gives the embedded field of Cluster a name that is not exported.
type clockHandle = clock.Handle

func (c *Cluster) timeBegan() int64 {
	if r := runningOf(c); r != nil {
		return r.log.TimeBegan()
	}
	return c.systemTime()
}

func (c *Cluster) systemTime() int64 { return faults.Wall(c.cfg.Network).UnixNano() }
