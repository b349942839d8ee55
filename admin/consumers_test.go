package admin_test

import (
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/cluster/clustertest"
)

func tryConsumers(t *testing.T, s *scene) {
	s.ok("GET /api/v2/consumers", "", `"items":[]`)
	db := new(sink)
	db.hangs.Store(true)
	b := clustertest.New(t, 1, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithBridge(db)}
	})).Node(0).Broker()
	f := newFace(t, admin.Config{Broker: b})
	f.done = s.done
	f.ok("POST /api/v2/publish", `{"topic":"t","payload":"kept","qos":1}`)
	synctest.Wait()

	f.ok("GET /api/v2/clients", "", `"items":[]`)
	f.ok("GET /api/v1/mqtt/clients", "", `"total":0`)
	f.ok("GET /metrics", "", "\nshoal_sessions 0\n")
	const id = "%24shoal%2Fbridge%2Fdb"
	f.expect(http.StatusBadRequest, "DELETE /api/v2/client/messages?client_id="+id, "", "shoalctl consumers delete db")
	f.expect(http.StatusBadRequest, "DELETE /api/v2/client?client_id="+id, "", "not a client")
	f.ok("GET /api/v2/client/messages?client_id="+id, "", `"topic":"t"`)
	f.ok("GET /api/v2/consumers", "", `"name":"db","unused":false,"queued":1`)
	f.expect(http.StatusBadRequest, "DELETE /api/v2/consumers?name=db", "", "in use")

	require.NoError(t, b.RemoveBridge(t.Context(), "db"))
	f.ok("GET /api/v2/consumers", "", `"name":"db","unused":true`)
	f.ok("DELETE /api/v2/consumers?name=db", "")
	f.ok("GET /api/v2/consumers", "", `"items":[]`)
	f.expect(http.StatusNotFound, "DELETE /api/v2/consumers?name=db", "", "nothing is left")
}
