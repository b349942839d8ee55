package shoal_test

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/eclipse/paho.golang/paho"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// users has the passwords by user name. Each user may publish only below the topic with the user's
// name.
type users map[string]string

func (u users) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	if password, ok := u[c.UserName]; !ok || password != string(c.Password) {
		return nil, &shoal.Error{
			ReasonCode: packets.BadUserNameOrPassword,
			Reason:     "unknown user or wrong password",
		}
	}
	return &shoal.Principal{Name: c.UserName}, nil
}

func (u users) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if r.Action == shoal.ActionPublish && !strings.HasPrefix(r.Topic, r.Principal.Name+"/") {
		return errors.New("not your topic")
	}
	return nil
}

func ExampleAuthenticator() {
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAuthenticator(users{"ann": "secret"}))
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
	client := paho.NewClient(paho.ClientConfig{Conn: conn})
	login := &paho.Connect{
		CleanStart: true, KeepAlive: 30,
		Username: "ann", UsernameFlag: true, Password: []byte("secret"), PasswordFlag: true,
	}
	_, err = client.Connect(ctx, login)
	fmt.Println("ann connects:", err)
	_, err = client.Publish(ctx, &paho.Publish{Topic: "ann/door", QoS: 1})
	fmt.Println("ann publishes below her name:", err)
	answer, _ := client.Publish(ctx, &paho.Publish{Topic: "bob/door", QoS: 1})
	fmt.Println("and below another one:", packets.ReasonCode(answer.ReasonCode))
	_ = client.Disconnect(&paho.Disconnect{})
	// Output:
	// ann connects: <nil>
	// ann publishes below her name: <nil>
	// and below another one: Not authorized
}
