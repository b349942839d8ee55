package admin_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/streams"
)

func newStreams(t *testing.T) *streams.Streams {
	history, err := streams.New(streams.Config{Streams: []streams.Stream{
		{Name: "readings", Filters: []string{"devices/#"}},
	}})
	require.NoError(t, err)
	return history
}

func tryHistories(t *testing.T, s *scene) {
	s.ok("GET /api/v2/streams", "", `"items":[]`)
	s.expect(http.StatusNotFound, "GET /api/v2/streams/messages?stream=readings", "", "key is streams")
	history := newStreams(t)
	c := clustertest.New(t, 1, clustertest.WithDisk(), clustertest.WithBroker(func(int) []shoal.Option {
		if history == nil {
			return []shoal.Option{shoal.WithAnonymous()}
		}
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithHook(history)}
	}))
	f := newFace(t, admin.Config{Broker: c.Node(0).Broker()}) // it finds the broker's streams
	f.done = s.done
	for i := range 5 {
		f.ok("POST /api/v2/publish", fmt.Sprintf(`{"topic":"devices/%d","payload":"value %d","qos":1}`, i%2, i))
	}
	listed := parse[adminapi.Page[adminapi.Stream]](t,
		f.ok("GET /api/v2/streams", "", `"name":"readings"`, `"filters":["devices/#"]`)).Items[0]
	require.Equal(t, listed.First+5, listed.Next)

	const read = "GET /api/v2/streams/messages?stream=readings"
	require.NotContains(t, f.ok(read+"&since=1h", "", fmt.Sprint(`"position":`, listed.First+4)), "value")
	require.NotContains(t, f.ok(fmt.Sprint(read, "&payloads=true&from=", listed.First+4), "", "value 4"), "value 3")
	page := parse[adminapi.Page[adminapi.StreamMessage]](t,
		f.ok(read+"&filter=devices/0&last=2&limit=1&payloads=true", "", "value 2"))
	require.NotContains(t, f.ok(read+"&filter=devices/0&last=2&payloads=true&cursor="+page.Next, "", "value 4"),
		"value 2")
	for _, wrong := range []string{fmt.Sprint("from=", listed.Next+1), "from=-1", "since=yesterday", "last=1&from=1", "cursor=x", "limit=1001"} {
		f.expect(http.StatusBadRequest, read+"&"+wrong, "")
	}
	f.expect(http.StatusNotFound, read+"s", "", "the streams are readings")
	f.ok("GET /metrics", "", `shoal_stream_bytes{stream="readings"} 7`, `shoal_stream_gaps_total{stream="readings"} 0`)
	f.expect(http.StatusBadRequest, "DELETE /api/v2/streams?name=readings", "", "from the settings")

	history = nil
	c.Stop(0)
	c.Restart(0)
	f = newFace(t, admin.Config{Broker: c.Node(0).Broker()})
	f.done = s.done
	f.ok("GET /api/v2/streams", "", `"removed":true`)
	f.ok("DELETE /api/v2/streams?name=readings", "", `"bytes":7`)
	f.expect(http.StatusNotFound, "DELETE /api/v2/streams?name=readings", "")
}
