package admin_test

import (
	"context"
	"errors"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/storage/memory"
)

// failingStore fails each Commit, with advice.
type failingStore struct {
	shoal.Storage
	text string
}

func (s failingStore) Commit(context.Context, []shoal.Op) error {
	return &errs.AdviceError{Err: errors.New("failed"), Text: s.text}
}

func TestLivezFailsOnlyIfARestartHelps(t *testing.T) {
	for text, want := range map[string]int{
		"check the disk":                     http.StatusOK,
		"it has failed" + errs.RestartBroker: http.StatusServiceUnavailable,
	} {
		b, err := shoal.New(shoal.WithAnonymous(), shoal.WithStorage(failingStore{memory.New(), text}))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		t.Cleanup(func() { _ = b.Shutdown(context.Background()) }) // it cannot store
		s := serve(t, admin.Config{Broker: b})
		require.Error(t, b.Publish(t.Context(), shoal.Message{
			TopicName: "t", Payload: []byte("x"), QoS: 1, Retain: true,
		}))
		status, body := get(t, s.URL+"/readyz")
		require.Equal(t, http.StatusServiceUnavailable, status)
		require.Contains(t, body, text)
		status, _ = get(t, s.URL+"/livez")
		require.Equal(t, want, status)
	}
}
