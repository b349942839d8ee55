package admin_test

import (
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
)

func TestUnknownPathsAndMethods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFace(t, admin.Config{Broker: broker(t)})
		for _, line := range []string{"GET /api/v2/client_s", "POST /api/v3/status", "GET /api/"} {
			body := f.expect(http.StatusNotFound, line, "")
			require.Contains(t, parse[adminapi.Error](t, body).Error, "openapi.json", line)
		}
		w := f.send("", "PUT /api/v2/bans", "")
		require.Equal(t, http.StatusMethodNotAllowed, w.Code)
		require.Equal(t, "GET, HEAD, POST, DELETE", w.Header().Get("Allow"))
		require.Contains(t, parse[adminapi.Error](t, w.Body.String()).Error, "GET, HEAD, POST, DELETE")

		// The errors of comqtt's paths are JSON strings.
		require.NotEmpty(t, parse[string](t, f.expect(http.StatusNotFound, "GET /api/v1/other", "")))
		require.Contains(t, parse[string](t,
			f.expect(http.StatusMethodNotAllowed, "POST /api/v1/mqtt/stat/online", "")), "GET")
	})
}
