package limits

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	var accounts Accounts
	accounts.Init()
	l := NewTenants(nil, &accounts)
	l.boot = 7
	l.open("acme", time.Now()).reported = report{counts{1, 2, 3}, QuotaQueues{Bytes: 400, Waiting: 30, Longest: 200, Full: true}}
	c := peerCounts{counts: counts{1, 2, 3}, kept: counts{4, 5, 6}, newcomers: 7, connected: true, hasEnded: true}
	formattest.Check(t, func(f *formattest.File) {
		checkUserSamples(t, f)
		f.Text("names", naming.TenantPrefix("acme")+" "+countRequest+" "+managerRequest)
		f.Bytes("report", l.takeMessage(&peer{all: true, changed: map[string]consumed{"acme": {5, 600}}}))
		f.Text("names for queues", reportRequest+" "+reclaimRequest)
		f.Bytes("report with queues", l.takeMessage(&peer{all: true}))
		f.Bytes("request for room", appendReclaim("acme", 100, 200))
		var read peerCounts
		require.NoError(t, read.include(f.Bytes("census", c.append(nil))))
		require.Equal(t, c, read)

		acme := l.open("acme", time.Now())
		acme.enter(&TenantAdmission{clientID: "c", hash: hashOf("c")}, demand{}, time.Now())
		acme.noteLeaving("c", time.Now())
		f.Text("name for clients", clientsRequest)
		answer, err := l.serveClients(t.Context(), "", codec.AppendString(codec.AppendString(nil, "acme"), ""))
		require.NoError(t, err)
		read = peerCounts{clients: make(clientSet)}
		require.NoError(t, read.include(f.Bytes("census with clients", answer)))
		require.True(t, read.hasLeaving)
		require.Equal(t, clientSet{hashOf("c"): {}}, read.clients)
	})
}

// checkUserSamples compares the requests by which nodes count the connections of a user.
func checkUserSamples(t *testing.T, f *formattest.File) {
	var users UserLimiter
	users.Peers = latestPeers{}
	users.add(UserClient{"user", "other"}, userPlace{admitted: 1})
	f.Text("name of the request for a user", UserCountRequest)
	request := f.Bytes("request for a user", UserClient{"user", "client"}.request())
	count, err := users.ServeCount(t.Context(), "", request)
	require.NoError(t, err)
	f.Bytes("count of a user", count)
	count, err = users.ServeCount(t.Context(), "", UserClient{"user", "other"}.request())
	require.NoError(t, err)
	f.Bytes("count for a client that is connected", count)
	f.Text("name of the request for the clients of a user", UserClientsRequest)
	list, err := users.ServeClients(t.Context(), "", request)
	require.NoError(t, err)
	f.Bytes("clients of a user", list)
}

// latestPeers is a cluster with the latest format level.
type latestPeers struct{ Peers }
