package testservers

import (
	"strconv"
	"strings"
	"testing"
)

// Failover is a Redis primary with a replica, and a way in which the replica takes over.
type Failover struct {
	URL       string
	Old, Next *Server
	// Happen returns when Next is the primary, and a new client of URL would find it.
	Happen func()
}

// Failovers returns the ways in which a primary changes, by name.
func Failovers() map[string]func(testing.TB) Failover {
	freeze := func(f *Failover) { f.Old.Signal(sigStop) }
	kill := func(f *Failover) { f.Old.Kill() }
	demote := func(f *Failover) { f.Old.Follow(f.Next) }
	stay := func(*Failover) {}
	return map[string]func(testing.TB) Failover{
		"one address, demoted":       behindOneAddress(demote),
		"one address, frozen":        behindOneAddress(freeze),
		"one address, killed":        behindOneAddress(kill),
		"Sentinel, planned":          withSentinels(stay, false),
		"Sentinel, frozen":           withSentinels(freeze, false),
		"Sentinel, killed":           withSentinels(kill, false),
		"Sentinel, a machine frozen": withSentinels(freeze, true),
		"Cluster, planned":           inACluster(stay),
		"Cluster, frozen":            inACluster(freeze),
		"Cluster, killed":            inACluster(kill),
	}
}

// Follow makes a Redis server a replica of another one, and waits until it has its data.
func (s *Server) Follow(primary *Server) {
	s.t.Helper()
	s.must("REPLICAOF", primary.host.ip(), strconv.Itoa(primary.port))
	await(s.t, "the replica has the data", func() bool {
		return strings.Contains(s.RedisInfo("replication"), "master_link_status:up") &&
			strings.Contains(primary.RedisInfo("replication"), "state=online")
	})
}

// Promote makes a replica a primary.
func (s *Server) Promote() {
	s.t.Helper()
	s.must("REPLICAOF", "NO", "ONE")
}

func newFailover(t testing.TB) Failover {
	t.Helper()
	args := []string{"--repl-diskless-sync-delay", "0"}
	f := Failover{Old: Redis(t, args...), Next: Redis(t, args...)}
	f.Next.Follow(f.Old)
	return f
}

func behindOneAddress(endOld func(*Failover)) func(testing.TB) Failover {
	return func(t testing.TB) Failover {
		f := newFailover(t)
		address := NewEndpoint(t, f.Old)
		f.URL = "redis://" + address.Addr().String()
		f.Happen = func() {
			f.Next.Promote()
			endOld(&f)
			address.LeadTo(f.Next)
		}
		return f
	}
}

// withSentinels has two sentinels, of which the second carries out the failover. With firstFreezes,
// a client has a sentinel that tells it nothing, as when that shares the machine of the primary.
func withSentinels(endOld func(*Failover), firstFreezes bool) func(testing.TB) Failover {
	return func(t testing.TB) Failover {
		f := newFailover(t)
		const patient = "sentinel down-after-milliseconds main 60000"
		first, second := Sentinel(t, f.Old, patient), Sentinel(t, f.Old, patient)
		f.URL = "redis://" + second.Addr() + "?master_set=main"
		if firstFreezes {
			f.URL = "redis://" + first.Addr() + "?master_set=main&addr=" + second.Addr()
		}
		await(t, "the sentinel knows the replica", func() bool {
			answer, err := second.Redis("SENTINEL", "REPLICAS", "main")
			return err == nil && answer == "*1"
		})
		f.Happen = func() {
			if firstFreezes {
				first.Signal(sigStop)
			}
			endOld(&f)
			await(t, "the sentinel begins", func() bool {
				answer, err := second.Redis("SENTINEL", "FAILOVER", "main")
				return err == nil && answer == "+OK"
			})
			await(t, "the sentinel names the new primary", func() bool {
				return strings.Contains(second.RedisInfo("sentinel"), "address="+f.Next.Addr())
			})
		}
		return f
	}
}

func inACluster(endOld func(*Failover)) func(testing.TB) Failover {
	return func(t testing.TB) Failover {
		shards := &Shards{
			Primaries: 1, Replicas: true, Args: []string{"--repl-ping-replica-period", "1"},
		}
		shards.Start(t)
		f := Failover{URL: shards.URL(), Old: shards.Servers[0], Next: shards.Servers[1]}
		f.Happen = func() {
			endOld(&f)
			f.Next.must("CLUSTER", "FAILOVER", "TAKEOVER")
		}
		return f
	}
}
