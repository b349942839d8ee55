package deadletters

import (
	"testing"

	"github.com/stretchr/testify/require"

	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	formattest.Check(t, func(f *formattest.File) {
		f.Text("session", SessionID("name"))
		f.Constants("retries", "RetryNever")
		l := &Letter{
			Refusal: Refusal{Reason: "reason", Rule: "rule", Key: "key", Retry: RetryAlways},
			ID:      1, At: 1001, Arrived: 1002, Forwarded: true,
			Message: &core.Message{TopicName: "a/b", Payload: []byte("text"), QoS: 1},
		}
		stored := f.Bytes("letter", l.encode())
		require.Equal(t, l, decode(1, stored))
		require.Nil(t, decode(1, stored[:len(stored)-1]))
	})
}
