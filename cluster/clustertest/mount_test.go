package clustertest_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// tenants gives clients with a ClientID such as "tenant-name" the mount point of their tenant.
type tenants struct{}

func (tenants) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	tenant, _, _ := strings.Cut(c.ClientID, "-")
	return &shoal.Principal{Name: c.ClientID, MountPoint: tenant}, nil
}

// The mount point of a client applies on every node: to its session, shared groups, retained
// messages, and to its will when its node fails.
func TestMountPointAcrossNodes(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		stay := mqtt.Connect(t, c, r.Leader, "acme-stay", mqtt.Clean)
		other := mqtt.Connect(t, c, r.Leader, "other-1", mqtt.Clean)
		other.Subscribe(1, "#")
		gone := mqtt.Connect(t, c, r.Publisher, "acme-gone", mqtt.Expiry(3600),
			mqtt.Will("bye", "w", 1, 0))
		gone.Subscribe(1, "in", "$share/g/jobs")
		stay.Subscribe(1, "bye")
		require.Equal(t, packets.Success, stay.PublishRetained(1, "in", "1"))
		require.Equal(t, "in", gone.Receive().TopicName)
		require.Equal(t, packets.Success, stay.Publish(1, "jobs", "j"))
		require.Equal(t, "jobs", gone.Receive().TopicName)

		c.Kill(r.Publisher)
		require.Equal(t, "bye", stay.Receive().TopicName)
		mqtt.AwaitCode(stay, "in", packets.Success)
		again := mqtt.Connect(t, c, r.Other, "acme-gone", mqtt.Expiry(3600))
		require.True(t, again.Ack.SessionPresent)
		require.Equal(t, packets.Success, stay.Publish(1, "jobs", "k"))
		for string(again.Receive().Payload) != "k" { // what the failed node had sent may come again
		}
		late := mqtt.Connect(t, c, r.Other, "acme-late", mqtt.Clean)
		late.Subscribe(1, "#")
		require.Equal(t, "in", late.Receive().TopicName)
		other.ExpectNoMessage(time.Second)
	}, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAuthenticator(tenants{})}
	}))
}
