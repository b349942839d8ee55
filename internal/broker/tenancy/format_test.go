package tenancy

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/admission"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	var accounts quota.Accounts
	accounts.Init()
	l := New(nil, &accounts)
	l.boot = 7
	l.open("acme", time.Now()).reported = report{counts{1, 2, 3}, quota.Queues{Bytes: 400, Waiting: 30, Longest: 200, Full: true}}
	c := peerCounts{counts: counts{1, 2, 3}, kept: counts{4, 5, 6}, newcomers: 7, connected: true, hasEnded: true}
	formattest.Check(t, func(f *formattest.File) {
		f.Text("names", Prefix("acme")+" "+countRequest+" "+managerRequest)
		f.Bytes("report", l.takeMessage(&peer{all: true, changed: map[string]consumed{"acme": {5, 600}}}))
		f.Text("names for queues", reportRequest+" "+reclaimRequest)
		f.Bytes("report with queues", l.takeMessage(&peer{all: true}))
		f.Bytes("request for room", appendReclaim("acme", 100, 200))
		var read peerCounts
		require.NoError(t, read.include(f.Bytes("census", c.append(nil))))
		require.Equal(t, c, read)

		acme := l.open("acme", time.Now())
		acme.enter(&Admission{clientID: "c", hash: admission.HashOf("c")}, demand{}, time.Now())
		acme.noteLeaving("c", time.Now())
		f.Text("name for clients", clientsRequest)
		answer, err := l.serveClients(t.Context(), "", codec.AppendString(codec.AppendString(nil, "acme"), ""))
		require.NoError(t, err)
		read = peerCounts{clients: make(admission.ClientSet)}
		require.NoError(t, read.include(f.Bytes("census with clients", answer)))
		require.True(t, read.hasLeaving)
		require.Equal(t, admission.ClientSet{admission.HashOf("c"): {}}, read.clients)
	})
}
