package admin_test

import (
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/operate/adminapi"
)

func tryBans(t *testing.T, s *scene) {
	for i := range 6 {
		connect(t, s.c.Dial(t, 2), fmt.Sprint("pump-", i)).Disconnect()
	}
	connect(t, s.c.Dial(t, 2), "pump")
	synctest.Wait()
	for query, want := range map[string]string{
		"client_id=pump":       `This ban hits 1 client, of which 1 is connected: "pump".`,
		"client_id=pump-1":     `This ban hits 1 client, of which 0 are connected: "pump-1".`,
		"user=ann":             `"pump-2", and 3 more.`,
		"client_id=pump+":      `hits no client that the broker has now. Did you mean the ClientID "pump"?`,
		"user=pump":            `Did you mean the ClientID "pump"?`,
		"client_id=Ann":        `Did you mean the user "ann"?`,
		"address=192.0.2.0/24": "hits no client",
	} {
		e := parse[adminapi.BanEffect](t, s.ok("GET /api/v2/bans/preview?"+query, ""))
		require.Contains(t, e.Summary, want, query)
	}
	s.expect(http.StatusBadRequest, "GET /api/v2/bans/preview", "", "exactly one")
	s.ok("GET /api/v2/bans", "", `"items":[]`)
	s.ok("POST /api/v2/bans", `{"user":"ann "}`, `"user":"ann "`, `"clients":0`, "Did you mean the user")
	s.ok("POST /api/v2/bans", `{"user":"ann"}`, `"clients":8,"connected":2`)
}
