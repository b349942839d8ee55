package scram

import (
	"context"
	"net/netip"
	"regexp"

	sasl "github.com/xdg-go/scram"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// exchange is one authentication. The response to the client-first-message contains the salt, and
// the response to the client-final-message the server's signature. The errors of the library are
// never passed on, because they quote the client's message, which may be a password.
type exchange struct {
	a       *Authenticator
	already *shoal.Principal // the previous Principal, in a re-authentication
	from    netip.Addr

	// These fields are set by the first message.
	conversation *sasl.ServerConversation
	userName     string
	keys         Keys
	known        bool
}

// Step implements shoal.AuthenticationExchange.
func (x *exchange) Step(ctx context.Context, data []byte) (shoal.AuthenticationStep, error) {
	if x.conversation != nil {
		return x.final(string(data))
	}
	if len(data) == 0 {
		// The client then sends its first message in an AUTH packet.
		return shoal.AuthenticationStep{}, nil
	}
	return x.begin(ctx, string(data))
}

func notAuthorized(reason string) error {
	return &shoal.Error{ReasonCode: packets.NotAuthorized, Reason: Method + ": " + reason}
}

// validNonce matches a client-first-message whose nonce is printable ASCII, and is followed only by
// extensions (RFC 5802, section 7). The library accepts any nonce, even an empty one.
var validNonce = regexp.MustCompile(`^([^,]*,){3}r=[^,[:^graph:]]+(,[[:alpha:]]=[^,]+)*$`)

func (x *exchange) begin(ctx context.Context, message string) (shoal.AuthenticationStep, error) {
	var refusal error
	server, _ := sasl.SHA256.NewServer(func(name string) (sasl.StoredCredentials, error) {
		refusal = x.findUser(ctx, name)
		return sasl.StoredCredentials{
			KeyFactors: sasl.KeyFactors{Salt: string(x.keys.Salt), Iters: x.keys.Iterations},
			StoredKey:  x.keys.StoredKey[:], ServerKey: x.keys.ServerKey[:],
		}, refusal
	}) // it never fails
	x.conversation = server.WithNonceGenerator(x.a.nonce).NewConversation()
	response, err := x.conversation.Step(message)
	switch {
	case refusal != nil:
		return shoal.AuthenticationStep{}, refusal
	case err != nil || !validNonce.MatchString(message):
		return shoal.AuthenticationStep{}, notAuthorized("the client-first-message must be " +
			"n,,n=USER,r=NONCE; channel binding (p=) and required extensions (m=) are not offered")
	}
	return shoal.AuthenticationStep{Data: []byte(response)}, nil
}

// findUser sets the name and the keys of the user that the first message names.
func (x *exchange) findUser(ctx context.Context, name string) (err error) {
	x.userName, err = prepare(name)
	switch authzID := x.conversation.AuthzID(); {
	case err != nil:
		return notAuthorized("the user name " + err.Error())
	case authzID != "" && authzID != name:
		return notAuthorized("the authorization identity must be the user's own name, or empty")
	case x.already != nil && x.already.Name != x.userName:
		return notAuthorized("a re-authentication must be of the same user")
	}
	x.keys, x.known, err = x.a.keys(ctx, x.userName)
	return err
}

func (x *exchange) final(message string) (step shoal.AuthenticationStep, err error) {
	response, err := x.conversation.Step(message)
	switch {
	case err != nil && response != sasl.ErrInvalidProof:
		return step, notAuthorized("the client-final-message must have the GS2 header of the first " +
			"as channel binding (c=), the server's nonce (r=), and a proof of 32 bytes (p=)")
	case !x.conversation.Valid() || !x.known:
		return step, errUnknown
	}
	p, err := principalOf(x.userName, &x.keys, x.from)
	if err != nil {
		return step, err
	}
	return shoal.AuthenticationStep{Data: []byte(response), Done: true, Principal: p}, nil
}
