package shoal_test

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"

	"github.com/eclipse/paho.golang/paho"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

const challengeMethod = "EXAMPLE-HMAC-SHA256"

// devices has the secret keys of devices by user name. A device proves that it has its key without
// sending it: it responds to a random challenge with an HMAC.
type devices map[string][]byte

func answerTo(challenge, key []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write(challenge)
	return h.Sum(nil)
}

// Authenticate is called for clients without an Authentication Method.
func (devices) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return nil, &shoal.Error{ReasonCode: packets.NotAuthorized}
}

func (devices) AuthenticationMethods() []string { return []string{challengeMethod} }

func (d devices) BeginAuthentication(_ context.Context, c *shoal.Credentials, _ string,
) (shoal.AuthenticationExchange, error) {
	key, known := d[c.UserName]
	if !known {
		return nil, &shoal.Error{ReasonCode: packets.NotAuthorized}
	}
	return &challenge{key: key}, nil
}

// challenge is the exchange with one device.
type challenge struct{ key, sent []byte }

func (c *challenge) Step(_ context.Context, data []byte) (shoal.AuthenticationStep, error) {
	switch {
	case c.sent == nil: // the CONNECT
		c.sent = make([]byte, 32)
		_, _ = rand.Read(c.sent) // never fails
		return shoal.AuthenticationStep{Data: c.sent}, nil
	case !hmac.Equal(data, answerTo(c.sent, c.key)):
		return shoal.AuthenticationStep{}, &shoal.Error{ReasonCode: packets.NotAuthorized}
	}
	return shoal.AuthenticationStep{Done: true}, nil // the name of the Principal is then the User Name
}

// device is the client's part: the response to the challenge.
type device struct{ key []byte }

func (d device) Authenticate(a *paho.Auth) *paho.Auth {
	return &paho.Auth{
		ReasonCode: byte(packets.ContinueAuthentication),
		Properties: &paho.AuthProperties{
			AuthMethod: challengeMethod, AuthData: answerTo(a.Properties.AuthData, d.key),
		},
	}
}

func (device) Authenticated() {}

// An EnhancedAuthenticator sends a challenge, and a client responds to it.
func ExampleEnhancedAuthenticator() {
	key := []byte("the key of the meter")
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAuthenticator(devices{"meter": key}))
	if err != nil {
		panic(err)
	}
	if err := b.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = b.Shutdown(ctx) }()

	conn, err := b.Dial(ctx) // for clients in other programs: the address of a listener
	if err != nil {
		panic(err)
	}
	client := paho.NewClient(paho.ClientConfig{Conn: conn, AuthHandler: device{key}})
	_, err = client.Connect(ctx, &paho.Connect{
		CleanStart: true, KeepAlive: 30, Username: "meter", UsernameFlag: true,
		Properties: &paho.ConnectProperties{AuthMethod: challengeMethod},
	})
	fmt.Println("the meter connects:", err)
	_ = client.Disconnect(&paho.Disconnect{})
	// Output: the meter connects: <nil>
}
