package admin_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/hook/delayed"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
)

func tryDelayed(t *testing.T, s *scene) {
	s.expect(http.StatusNotImplemented, "GET /api/v2/delayed", "", "delayed.enabled")
	b := s.c.Node(0).Broker()
	later, err := delayed.New(delayed.Config{})
	require.NoError(t, err)
	ended := make(chan error)
	go func() { ended <- later.Run(t.Context(), b) }()
	t.Cleanup(func() { assert.NoError(t, <-ended) })
	f := newFace(t, admin.Config{Broker: b, Delayed: later})
	f.done = s.done

	f.ok("GET /api/v2/delayed", "", `"items":[]`)
	require.NoError(t, later.Handle(t.Context(), "60:k",
		&shoal.PublishEvent{Message: shoal.Message{TopicName: "a", Payload: []byte("private")}}))
	require.NotContains(t, f.ok("GET /api/v2/delayed", "", `"key":"k"`), "private")
	page := parse[adminapi.Page[adminapi.DelayedMessage]](t,
		f.ok("GET /api/v2/delayed?payloads=true", "", `"payload":"private"`))
	f.ok("DELETE /api/v2/delayed?id="+page.Items[0].ID, "")
	f.expect(http.StatusNotFound, "DELETE /api/v2/delayed?id="+page.Items[0].ID, "")
}
