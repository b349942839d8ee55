package auth

import (
	"context"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// Local returns an Authenticator that admits the clients on the broker's own machine without a
// login, and refuses all others. See [shoal.Credentials].Local. Its principals have no name,
// because nobody has verified the user name.
//
// A proxy on that machine makes all its clients local, unless it uses the PROXY protocol or sets
// X-Forwarded-For.
func Local() shoal.Authenticator { return local{} }

type local struct{}

var (
	localClient = new(shoal.Principal)
	errNotLocal = &shoal.Error{
		ReasonCode: packets.NotAuthorized, Reason: "only clients on 127.0.0.1 or ::1 may connect",
	}
)

// Authenticate implements shoal.Authenticator.
func (local) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	if !c.Local {
		return nil, errNotLocal
	}
	return localClient, nil
}
