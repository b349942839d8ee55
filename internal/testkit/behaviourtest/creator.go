package behaviourtest

import (
	stdcontext "context"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/packets"
)

func creatorCases() []Case {
	return []Case{
		{
			Name: "belonging/another principal is refused", Options: byUserName,
			run: belongsToItsPrincipal,
		},
		{Name: "belonging/over with the session", Options: byUserName, run: belongsUntilItsEnd},
		{Name: "belonging/any principal", Options: byAnyUserName, run: belongsToAny},
		{Name: "belonging/realms", Options: byRealm, run: belongsToItsRealm},
		{Name: "belonging/certificates", Options: byStanding, run: belongsToACertificate},
		{Name: "belonging/guests", Options: byStanding, run: belongsToAGuestUntilALogin},
		{Name: "belonging/nobody is known", run: belongsToNobody},
	}
}

// named is an Authenticator that accepts everyone, with the User Name as the name of the Principal.
type named struct{}

func (named) Authenticate(_ stdcontext.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: c.UserName}, nil
}

func byUserName() []shoal.Option { return []shoal.Option{shoal.WithAuthenticator(named{})} }

func byAnyUserName() []shoal.Option {
	return append(byUserName(), shoal.WithSessionsOfAnyPrincipal())
}

func as(name string, p *packets.Connect) *packets.Connect {
	p.UserName = packets.Some(name)
	return p
}

// belongsToItsPrincipal checks that another user can neither resume nor discard the session of a
// ClientID, on any node, whether its client is connected or not.
func belongsToItsPrincipal(c *context) {
	pub := c.v5(2, "pub")
	for _, connected := range []bool{true, false} {
		ann, _ := c.with(0, as("ann", persistent("c", true)))
		ann.Subscribe(1, "secret")
		if !connected {
			ann.Disconnect()
		}
		pub.Publish(1, "secret", "1")
		for i := range 3 {
			for _, clean := range []bool{false, true} {
				bob := c.dial(i, packets.V5)
				c.code(packets.NotAuthorized, bob.TryConnect(as("bob",
					persistent("c", clean))).ReasonCode)
				bob.ExpectClosed()
				old := c.dial(i, packets.V311)
				c.code(packets.NotAuthorized, old.TryConnect(as("bob",
					&packets.Connect{ClientID: "c", CleanStart: clean})).ReasonCode)
				old.ExpectClosed()
			}
		}
		if !connected {
			again, ack := c.with(1, as("ann", persistent("c", false)))
			require.True(c, ack.SessionPresent)
			ann = again
		}
		ann.ExpectPublish("secret", "1")
		pub.Publish(1, "secret", "2")
		ann.ExpectPublish("secret", "2")
		ann.Disconnect()
	}
}

// belongsUntilItsEnd checks that any user can use a ClientID after its session has ended.
func belongsUntilItsEnd(c *context) {
	ann, _ := c.with(0, as("ann", &packets.Connect{ClientID: "c", CleanStart: true}))
	ann.Disconnect()
	c.soon("the ClientID is free", func() bool {
		bob := c.dial(1, packets.V5)
		defer bob.Close()
		return bob.TryConnect(as("bob",
			&packets.Connect{ClientID: "c"})).ReasonCode == packets.Success
	})
}

// belongsToAny checks the option WithSessionsOfAnyPrincipal.
func belongsToAny(c *context) {
	ann, _ := c.with(0, as("ann", persistent("c", true)))
	ann.Subscribe(1, "t")
	bob, ack := c.with(1, as("bob", persistent("c", false)))
	require.True(c, ack.SessionPresent)
	ann.ExpectDisconnect(packets.SessionTakenOver)
	c.v5(2, "pub").Publish(1, "t", "1")
	bob.ExpectPublish("t", "1")
}

// belongsToNobody checks that User Names make no difference with WithAnonymous.
func belongsToNobody(c *context) {
	ann, _ := c.with(0, as("ann", persistent("c", true)))
	_, ack := c.with(1, as("bob", persistent("c", false)))
	require.True(c, ack.SessionPresent)
	ann.ExpectDisconnect(packets.SessionTakenOver)
}

// realms is an Authenticator for User Names such as "ann@staff". The realm staff inherits.
type realms struct{}

func (realms) Authenticate(_ stdcontext.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	name, realm, ok := strings.Cut(c.UserName, "@")
	if !ok {
		return &shoal.Principal{Name: name}, nil
	}
	return &shoal.Principal{Name: name, Realm: &shoal.Realm{
		Name: realm, Inherits: realm == "staff",
		UserExists: func(_ stdcontext.Context, name string) (bool, error) { return name != "gone", nil },
	}}, nil
}

func byRealm() []shoal.Option { return []shoal.Option{shoal.WithAuthenticator(realms{})} }

// belongsToItsRealm checks on which side of a session's owner each user is, on another node.
func belongsToItsRealm(c *context) {
	const refused, resumed, replaced = "refused", "resumed", "replaced"
	for _, tc := range []struct{ owner, user, want string }{
		{"ann@staff", "ann@staff", resumed},
		{"ann@staff", "ann@tokens", refused},
		{"ann@tokens", "ann@staff", refused},
		{"ann@staff", "ann", refused},
		{"ann", "ann@tokens", refused},
		{"ann", "ann@staff", resumed},
		{"ann", "bob@staff", refused},
		{"gone", "bob@staff", replaced},
		{"gone@tokens", "bob@tokens", replaced},
		{"gone@tokens", "bob@staff", refused},
	} {
		id := tc.owner + " " + tc.user
		owner, _ := c.with(0, as(tc.owner, persistent(id, true)))
		owner.Disconnect()
		for _, clean := range []bool{false, true} {
			user := c.dial(1, packets.V5)
			ack := user.TryConnect(as(tc.user, persistent(id, clean)))
			require.Equal(c, tc.want == refused, ack.ReasonCode == packets.NotAuthorized, id)
			require.Equal(c, tc.want == resumed && !clean, ack.SessionPresent, id)
			user.Close()
		}
	}
}

// unverified is an Authenticator that gives clients the standing which the server would: "guest"
// and "anonymous" as beside users, and "owner NAME" as for a certificate on a server without users.
// Other User Names are logins.
type unverified access.Standing

func (u unverified) Standing() access.Standing { return access.Standing(u) }

func (unverified) Authenticate(_ stdcontext.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	owner, hasOwner := strings.CutPrefix(c.UserName, "owner ")
	switch {
	case hasOwner:
		return &shoal.Principal{
			Realm: &shoal.Realm{AnySession: true}, Data: unverified{IsAnonymous: true, Owner: owner},
		}, nil
	case c.UserName == "guest", c.UserName == "anonymous":
		return &shoal.Principal{Data: unverified{IsAnonymous: true, IsGuest: c.UserName == "guest"}}, nil
	}
	return &shoal.Principal{Name: c.UserName}, nil
}

func byStanding() []shoal.Option { return []shoal.Option{shoal.WithAuthenticator(unverified{})} }

// takeTurns connects with one ClientID as each user, each time on the next node.
// A step is "USER: new", "USER: resumed" or "USER: refused".
func takeTurns(c *context, id string, steps ...string) {
	for i, step := range steps {
		user, want, _ := strings.Cut(step, ": ")
		client := c.dial(i%3, packets.V5)
		ack := client.TryConnect(as(user, persistent(id, false)))
		require.Equal(c, want == "refused", ack.ReasonCode == packets.NotAuthorized, "%s, %s", id, step)
		require.Equal(c, want == "resumed", ack.SessionPresent, "%s, %s", id, step)
		client.Close()
		c.pass(100 * time.Millisecond)
	}
}

func belongsToACertificate(c *context) {
	takeTurns(c, "new", "owner a: new", "owner b: refused", "owner a: resumed", "owner b: refused")
	takeTurns(c, "old", "owner : new", "owner a: resumed", "owner b: refused", "owner : resumed",
		"owner b: refused")
	takeTurns(c, "users are added", "owner a: new", "ann: resumed", "bob: refused", "ann: resumed")
}

func belongsToAGuestUntilALogin(c *context) {
	takeTurns(c, "door", "guest: new", "guest: resumed", "ann: new", "guest: refused", "bob: refused")
	takeTurns(c, "back end", "anonymous: new", "guest: resumed", "ann: refused")
	takeTurns(c, "adopted", "guest: new", "anonymous: resumed", "ann: refused")
}
