package raftlog

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

func TestConsentIsTheLastRecentAnswerOfEachVoter(t *testing.T) {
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
				c := consents{validFor: consentTime(timeout)}
				voters := []raft.ServerID{"self", "a", "b"}
				yes := &raft.RequestPreVoteResponse{Granted: true}
				c.note("a", yes, nil)
				require.False(t, c.areUnanimous(voters, "self"))
				c.note("b", yes, nil)
				c.note("b", &raft.RequestPreVoteResponse{Granted: tt.granted}, tt.err)
				time.Sleep(tt.ago)
				require.Equal(t, tt.want, c.areUnanimous(voters, "self"))
			})
		})
	}
}

// A candidate that may lack entries does not count its own vote while a voter is missing.
func TestCandidateThatMayLackEntriesNeedsAllVoters(t *testing.T) {
	tr := &transport{
		voters: func() []raft.ServerID { return []raft.ServerID{"self", "a", "b"} },
		founds: func() bool { return false },
	}
	tr.consents.validFor = time.Hour
	tr.suffrage.Store(uint32(votesIfUnanimous))
	tr.consents.note("a", &raft.RequestPreVoteResponse{Granted: true}, nil)
	req := &raft.RequestVoteRequest{RPCHeader: raft.RPCHeader{ID: []byte("self")}}
	require.ErrorIs(t, tr.RequestVote("a", "a", req, new(raft.RequestVoteResponse)), errContested)
}
