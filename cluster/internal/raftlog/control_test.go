package raftlog

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/internal/transport"
)

func FuzzControl(f *testing.F) {
	f.Add([]byte{controlVersion, opRenew, 1, 'a', 1, 1})
	f.Add([]byte{controlVersion, opNodeUp, 1})
	f.Add([]byte{controlVersion, opLeave})
	f.Fuzz(func(t *testing.T, req []byte) {
		if len(req) > 1 && (req[1] == opPropose || req[1] == opState || req[1] == opReached) {
			return // these touch raft, or wait
		}
		m, _ := newTestFSM()
		l := &Log{fsm: m, addresses: transport.NewAddressBook(1)}
		l.cfg.Logger = slog.New(slog.DiscardHandler)
		_, err := l.Control(t.Context(), "x", req)
		if len(req) < 2 || req[1] != opUnsupportedLevel {
			require.Error(t, err)
		}
	})
}
