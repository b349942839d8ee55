package behaviourtest

import (
	stdcontext "context"
	"errors"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

func provisionCases() []Case {
	return []Case{
		{Name: "belonging/a deleted user frees the ClientID", Options: withUsers, run: deletedUser},
		{Name: "belonging/other users keep the ClientID", Options: withUsers, run: remainingUser},
	}
}

// users is named with a UserChecker, whose answer depends on how the name starts.
type users struct{ named }

func (users) UserExists(_ stdcontext.Context, name string) (bool, error) {
	switch name {
	case "failing":
		return false, errors.New("the database is down")
	case "panicking":
		panic("the source has a bug")
	}
	return !strings.HasPrefix(name, "deleted"), nil
}

func withUsers() []shoal.Option { return []shoal.Option{shoal.WithAuthenticator(users{})} }

// deletedUser checks that the new user of a device gets an empty session, which then belongs to
// that user, on the node of the old session and on another one.
func deletedUser(c *context) {
	pub := c.v5(2, "pub")
	for i := range 8 {
		id := string(rune('a' + i))
		node := i & 1
		connected := i&2 != 0
		clean := i&4 != 0
		old, _ := c.with(0, as("deleted", persistent(id, true)))
		old.Subscribe(1, "secret/"+id)
		if !connected {
			old.Disconnect()
		}
		pub.Publish(1, "secret/"+id, "1")
		if connected {
			old.ExpectPublish("secret/"+id, "1")
		}

		device, ack := c.with(node, as("new", persistent(id, clean)))
		require.False(c, ack.SessionPresent)
		if connected {
			old.ExpectDisconnect(packets.SessionTakenOver)
		}
		device.Subscribe(1, "own/"+id)
		pub.Publish(1, "secret/"+id, "2")
		pub.Publish(1, "own/"+id, "3")
		device.ExpectPublish("own/"+id, "3")
		device.Disconnect()

		c.code(packets.NotAuthorized,
			c.dial(2, packets.V5).TryConnect(as("third", persistent(id, true))).ReasonCode)
		_, ack = c.with(2, as("new", persistent(id, false)))
		require.True(c, ack.SessionPresent)
	}
}

// remainingUser checks that a session stays if its creator exists, or if the source cannot tell.
func remainingUser(c *context) {
	for _, name := range []string{"ann", "failing", "panicking"} {
		old, _ := c.with(0, as(name, persistent(name, true)))
		old.Disconnect()
		for node := range 2 {
			c.code(packets.NotAuthorized,
				c.dial(node, packets.V5).TryConnect(as("new", persistent(name, true))).ReasonCode)
		}
		_, ack := c.with(0, as(name, persistent(name, false)))
		require.True(c, ack.SessionPresent, name)
	}
}
