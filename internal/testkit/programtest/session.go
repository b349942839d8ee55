package programtest

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// PrepareSession creates a session with queued messages, and a retained message.
func PrepareSession(t *testing.T, subscribeAt, publishAt int) {
	t.Helper()
	sub := Connect(t, subscribeAt, "sub", true)
	sub.Subscribe(1, "queued")
	sub.Disconnect()
	pub := Connect(t, publishAt, "pub", false)
	pub.PublishRetained(1, "kept", "retained")
	for i := range 10 {
		pub.Publish(1, "queued", strconv.Itoa(i))
	}
	pub.Disconnect()
}

// RequireSession checks that everything from PrepareSession is still there.
func RequireSession(t *testing.T, resumeAt, subscribeAt int) {
	t.Helper()
	fresh := Connect(t, subscribeAt, "fresh", false)
	fresh.Subscribe(1, "kept")
	require.True(t, fresh.ExpectPublish("kept", "retained").Retain)
	sub := Connect(t, resumeAt, "sub", true)
	require.True(t, sub.Ack.SessionPresent, "the session is gone")
	for i := range 10 {
		sub.ExpectPublish("queued", strconv.Itoa(i))
	}
}
