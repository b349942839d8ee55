package admin_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

// slowReader takes a tenth of a second for each line of a response.
type slowReader struct{ *httptest.ResponseRecorder }

func (r slowReader) Write(p []byte) (int, error) {
	time.Sleep(100 * time.Millisecond)
	return r.ResponseRecorder.Write(p)
}

func TestLookingDisturbsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := broker(t)
		secrets := map[admin.Role]string{
			admin.RoleRead: strings.Repeat("r", 32), admin.RoleOperate: strings.Repeat("o", 32),
		}
		cfg := admin.Config{Broker: b, Logger: slog.New(slog.DiscardHandler)}
		for role, secret := range secrets {
			cfg.Tokens = append(cfg.Tokens, admin.Token{Name: string(role), Secret: secret, Role: role})
		}
		h, err := admin.New(cfg)
		require.NoError(t, err)
		ctx, stop := context.WithCancel(t.Context())
		var requests sync.WaitGroup
		defer requests.Wait()
		defer stop()
		start := func(role admin.Role, path string) *httptest.ResponseRecorder {
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "GET", api.Prefix+path, nil)
			bearer(secrets[role])(r)
			requests.Go(func() { h.ServeHTTP(slowReader{w}, r) })
			synctest.Sleep(time.Second)
			return w
		}
		watch := start(admin.RoleRead, "/watch?filter=t")
		for range 15 {
			start(admin.RoleRead, "/watch?filter=other")
			start(admin.RoleRead, "/trace?filter=other")
		}
		require.Equal(t, http.StatusTooManyRequests, start(admin.RoleRead, "/watch?filter=t").Code)
		for _, path := range []string{"/backup", "/watch?filter=other", "/trace?filter=other"} {
			require.Equal(t, http.StatusOK, start(admin.RoleOperate, path).Code, path)
		}

		began := time.Now()
		for i := range 3000 {
			require.NoError(t, b.Publish(ctx, shoal.Message{TopicName: "t", QoS: 1}))
			if i%100 == 0 {
				time.Sleep(100 * time.Millisecond)
			}
		}
		require.Equal(t, 3*time.Second, time.Since(began))
		require.Empty(t, b.Metrics().Dropped)
		synctest.Wait()
		stop()
		requests.Wait() // the watch writes to its body until then
		require.Contains(t, watch.Body.String(), `"skipped":`)
	})
}
