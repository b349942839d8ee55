package transport

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// A node has not heard yet that "candidate" has become a voter. It votes for it nevertheless,
// unless the candidate's log is older. raft alone would refuse. Otherwise no leader could be
// elected after five nodes were replaced one after the other.
func TestVoteForACandidateThatBecameAVoterUnnoticed(t *testing.T) {
	for name, c := range map[string]struct {
		admit   bool
		log     uint64
		granted bool
	}{
		"raft alone":      {false, 9, false},
		"with a new log":  {true, 9, true},
		"with an old log": {true, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			store := raft.NewInmemStore()
			_, local := raft.NewInmemTransport("local")
			_, candidate := raft.NewInmemTransport("candidate")
			candidate.Connect("local", local)
			cfg := raft.DefaultConfig()
			cfg.LocalID = "local"
			cfg.LogOutput = io.Discard
			cfg.HeartbeatTimeout, cfg.ElectionTimeout = time.Hour, time.Hour
			require.NoError(t, raft.BootstrapCluster(cfg, store, store, raft.NewInmemSnapshotStore(),
				local, raft.Configuration{Servers: []raft.Server{
					{ID: "other", Address: "other"},
					{ID: "local", Address: "local", Suffrage: raft.Nonvoter},
					{ID: "candidate", Address: "candidate", Suffrage: raft.Nonvoter},
				}}))
			r, err := raft.NewRaft(cfg, &raft.MockFSM{}, store, store, raft.NewInmemSnapshotStore(),
				local)
			require.NoError(t, err)
			defer func() { require.NoError(t, r.Shutdown().Error()) }()
			header := raft.RPCHeader{
				ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("candidate"),
				Addr: []byte("candidate"),
			}
			l := new(localRaft)
			l.started.Store(r)
			tr := &Transport{voters: l.knownVoters}
			before := &raft.RequestPreVoteRequest{
				RPCHeader: header, Term: 5, LastLogTerm: 1, LastLogIndex: c.log,
			}
			vote := &raft.RequestVoteRequest{
				RPCHeader: header, Term: 5, LastLogTerm: 1, LastLogIndex: c.log,
			}
			if c.admit {
				require.True(t, tr.filterVoteRequest(before, new(newestCandidate)))
				require.True(t, tr.filterVoteRequest(vote, new(newestCandidate)))
			}
			var first raft.RequestPreVoteResponse
			require.NoError(t, candidate.RequestPreVote("local", "local", before, &first))
			require.Equal(t, c.granted, first.Granted)
			var second raft.RequestVoteResponse
			require.NoError(t, candidate.RequestVote("local", "local", vote, &second))
			require.Equal(t, c.granted, second.Granted)
		})
	}
}

// A node that has lost its log votes again because there is no leader. It refuses a candidate whose
// log is older than that of another one, which may have entries that were committed with its help.
// It votes for the older log only when the other candidate has not asked for a long time.
func TestNodeWithoutALogVotesForTheNewestCandidate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := &Transport{
			voters:    func() []raft.ServerID { return []raft.ServerID{"a"} },
			isFounder: func() bool { return false },
		}
		seen := new(newestCandidate)
		admits := func(term, index uint64) bool {
			before := &raft.RequestPreVoteRequest{LastLogTerm: term, LastLogIndex: index}
			vote := &raft.RequestVoteRequest{LastLogTerm: term, LastLogIndex: index}
			admitted := tr.filterVoteRequest(before, seen)
			require.Equal(t, admitted, tr.filterVoteRequest(vote, seen))
			return admitted
		}
		require.True(t, admits(0, 0))
		tr.votingRight.Store(uint32(VotesNever))
		require.False(t, admits(3, 9))
		require.False(t, admits(2, 20))
		tr.votingRight.Store(uint32(VotesAlways))
		require.False(t, admits(2, 20))
		require.False(t, admits(3, 8))
		require.True(t, admits(3, 9))
		require.True(t, admits(4, 1))
		time.Sleep(LostLogWait)
		require.True(t, admits(2, 20))
		tr.votingRight.Store(uint32(VotesIfUnanimous))
		require.True(t, admits(5, 1))
		require.False(t, admits(4, 9))
	})
}

// All requests of other nodes go through filterVoteRequest before raft gets them.
func TestRaftGetsOnlyVotesThatAreAdmitted(t *testing.T) {
	there, err := raft.NewTCPTransport("127.0.0.1:0", nil, 1, time.Second, io.Discard)
	require.NoError(t, err)
	here, err := raft.NewTCPTransport("127.0.0.1:0", nil, 1, time.Second, io.Discard)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	tr := &Transport{
		NetworkTransport: here, consumer: make(chan raft.RPC), ctx: ctx,
		isFounder: func() bool { return false }, layer: new(streamLayer),
	}
	tr.votingRight.Store(uint32(VotesNever))
	tr.wg.Go(tr.consume)
	var answer raft.RequestVoteResponse
	ask := func() error {
		return there.RequestVote("here", here.LocalAddr(), &raft.RequestVoteRequest{
			RPCHeader: raft.RPCHeader{ID: []byte("there")},
		}, &answer)
	}
	require.ErrorContains(t, ask(), errNoVote.Error())
	tr.votingRight.Store(uint32(VotesAlways))
	tr.wg.Go(func() {
		rpc := <-tr.consumer
		req, ok := rpc.Command.(*raft.RequestVoteRequest)
		rpc.Respond(&raft.RequestVoteResponse{Granted: ok && len(req.ID) == 0}, nil)
	})
	require.NoError(t, ask())
	require.True(t, answer.Granted)
	cancel()
	tr.wg.Wait()
	require.NoError(t, there.Close())
	require.NoError(t, here.Close())
}

func TestPreVoteIsTheLastRecentAnswerOfEachVoter(t *testing.T) {
	const timeout = 5 * time.Second
	for name, tt := range map[string]struct {
		granted bool
		err     error
		ago     time.Duration
		want    bool
	}{
		"granted":           {granted: true, want: true},
		"granted long ago":  {granted: true, ago: 3 * timeout},
		"in the last round": {granted: true, ago: 2 * timeout, want: true},
		"refused":           {},
		"no answer":         {err: io.EOF},
		"must not vote":     {err: errNoVote},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := preVotes{validFor: preVoteLifetime(timeout)}
				voters := []raft.ServerID{"self", "a", "b"}
				yes := &raft.RequestPreVoteResponse{Granted: true}
				c.record("a", yes, nil)
				require.False(t, c.areUnanimous(voters, "self"))
				c.record("b", yes, nil)
				c.record("b", &raft.RequestPreVoteResponse{Granted: tt.granted}, tt.err)
				time.Sleep(tt.ago)
				require.Equal(t, tt.want, c.areUnanimous(voters, "self"))
			})
		})
	}
}

// A candidate that may lack entries does not count its own vote while a voter is missing.
func TestCandidateThatMayLackEntriesNeedsAllVoters(t *testing.T) {
	tr := &Transport{
		voters:    func() []raft.ServerID { return []raft.ServerID{"self", "a", "b"} },
		isFounder: func() bool { return false },
	}
	tr.preVotes.validFor = time.Hour
	tr.votingRight.Store(uint32(VotesIfUnanimous))
	tr.preVotes.record("a", &raft.RequestPreVoteResponse{Granted: true}, nil)
	req := &raft.RequestVoteRequest{RPCHeader: raft.RPCHeader{ID: []byte("self")}}
	require.ErrorIs(t, tr.RequestVote("a", "a", req, new(raft.RequestVoteResponse)), errContested)
}
