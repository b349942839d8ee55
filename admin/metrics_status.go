package admin

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoalmq/shoal"
)

// emitter passes a metric to Prometheus. labels are pairs of a name and a value.
type emitter = func(kind prometheus.ValueType, name, help string, value float64, labels ...string)

// statusTimeout is less than the default time limit of a scrape.
const statusTimeout = 5 * time.Second

// collectStatus emits the state of this node, and what it sees of the others.
func (c *collector) collectStatus(emit emitter) {
	ctx, cancel := context.WithTimeout(context.Background(), statusTimeout)
	defer cancel()
	s, err := c.h.cfg.Broker.ClusterStatus(ctx)
	if err != nil {
		return // the broker has stopped, which shoal_ready shows
	}
	gauge := func(name, help string, value float64, labels ...string) {
		emit(prometheus.GaugeValue, name, help, value, labels...)
	}
	var voters, answering, missing float64
	var self shoal.NodeStatus
	for i := range s.Nodes {
		n := &s.Nodes[i]
		voters += oneIf(n.Voter)
		answering += oneIf(n.Voter && n.Answered)
		missing += oneIf(n.State == shoal.NodeMissing)
		if n.Name == s.Self {
			self = *n
			continue
		}
		gauge("shoal_link_up", "1 if another node answers this one.", oneIf(n.Answered), "peer", n.Name)
		if n.Answered {
			gauge("shoal_link_round_trip_seconds", "Time of a request to another node.",
				n.RoundTrip.Seconds(), "peer", n.Name)
		}
	}
	gauge("shoal_store_failing", "1 while the store fails.", oneIf(self.StoreFailing))
	for shard, problem := range self.Shards {
		for _, kind := range []string{"failing", "full", "slow"} {
			gauge("shoal_store_shard_problem", "1 while a shard of the store has a problem.",
				oneIf(problem == kind), "shard", shard, "problem", kind)
		}
	}
	gauge("shoal_disk_free_bytes", "Free space on the disk that has this node's data.",
		float64(self.Disk.FreeBytes))
	gauge("shoal_disk_size_bytes", "Size of the disk that has this node's data; 0 if it is unknown.",
		float64(self.Disk.TotalBytes))
	if !s.Clustered {
		return
	}
	gauge("shoal_cluster_has_leader", "1 if this node knows a leader.", oneIf(s.Leader != ""))
	gauge("shoal_cluster_is_leader", "1 if this node is the leader.", oneIf(self.Leader))
	gauge("shoal_cluster_voters", "Nodes that vote, including those that are missing.", voters)
	gauge("shoal_cluster_voters_answering", "Voters that answer this node.", answering)
	gauge("shoal_cluster_majority", "Voters that the cluster needs.", float64(s.Majority))
	gauge("shoal_cluster_missing_nodes", "Nodes that have failed or stopped, and are not removed.",
		missing)
	gauge("shoal_cluster_open", "1 if anybody on another machine can use this node's cluster ports.",
		oneIf(self.Open))
	gauge("shoal_cluster_lease", "1 while this node holds a lease.",
		oneIf(self.State == shoal.NodeServing || self.State == shoal.NodeDraining ||
			self.State == shoal.NodeWitnessing))
	gauge("shoal_cluster_is_witness", "1 if this node is a witness.", oneIf(self.Witness))
	gauge("shoal_raft_applied_index", "The last entry of the replicated log that this node has applied.",
		float64(self.AppliedIndex))
	gauge("shoal_raft_lag_entries", "Entries by which this node is behind the furthest one.",
		float64(self.Lag))
	gauge("shoal_disk_failing", "1 while the disk of the replicated log fails.",
		oneIf(self.Disk.Fault != ""))
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func collectLatencies(to chan<- prometheus.Metric, l *shoal.Latencies) {
	for _, m := range []struct {
		name, help string
		h          *shoal.Histogram
	}{
		{"acknowledge", "Time from a PUBLISH to its acknowledgement, sampled.", &l.Acknowledge},
		{"deliver", "Time from the arrival of a message until it is written, sampled.", &l.Deliver},
		{"commit", "Time in which the store or the replicated log takes changes.", &l.Commit},
		{"login", "Time from a CONNECT to its CONNACK.", &l.Login},
	} {
		buckets := make(map[float64]uint64)
		sum := uint64(0)
		for i, bound := range shoal.HistogramBounds() {
			sum += m.h.Counts[i]
			buckets[bound.Seconds()] = sum
		}
		to <- prometheus.MustNewConstHistogram(
			prometheus.NewDesc("shoal_"+m.name+"_seconds", m.help, nil, nil),
			m.h.Count(), m.h.Sum.Seconds(), buckets)
	}
}
