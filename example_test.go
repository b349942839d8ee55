package shoal_test

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"log"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/eclipse/paho.golang/paho"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// The application publishes and subscribes to its own broker.
func Example() {
	ctx := context.Background()
	b, err := shoal.New(shoal.WithListen("tcp://127.0.0.1:0"), shoal.WithAnonymous())
	if err != nil {
		log.Fatal(err)
	}
	if err := b.Start(ctx); err != nil {
		log.Fatal(err)
	}
	sub, _ := b.Subscribe(ctx, []string{"hello/+"}, shoal.SubscribeOptions{QoS: 1})
	_ = b.Publish(ctx, shoal.Message{TopicName: "hello/shoal", Payload: []byte("hi"), QoS: 1})
	m, _ := sub.Next(ctx)
	fmt.Printf("%s: %s\n", m.TopicName, m.Payload)
	err = b.Shutdown(ctx)
	if err != nil {
		log.Fatal(err)
	}
	// Output: hello/shoal: hi
}

// A durable subscription keeps messages that were not acknowledged, and those that arrive while it
// is closed.
func ExampleSubscribeOptions() {
	ctx := context.Background()
	// With WithStorage or in a cluster, its session also survives the end of the process.
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithMemoryOnly())
	if err != nil {
		panic(err)
	}
	if err := b.Start(ctx); err != nil {
		panic(err)
	}
	opts := shoal.SubscribeOptions{QoS: 1, Name: "billing", AcknowledgeByHand: true}
	sub, err := b.Subscribe(ctx, []string{"orders/#"}, opts)
	if err != nil {
		panic(err)
	}
	for _, order := range []string{"one", "two"} {
		if err := b.Publish(ctx, shoal.Message{
			TopicName: "orders/7", Payload: []byte(order),
			QoS: 1,
		}); err != nil {
			panic(err)
		}
	}
	m, err := sub.Next(ctx)
	if err != nil {
		panic(err)
	}
	fmt.Println(string(m.Payload))
	m.Acknowledge()
	if err := sub.Close(); err != nil { // the session is kept
		panic(err)
	}
	sub, err = b.Subscribe(ctx, []string{"orders/#"}, opts)
	if err != nil {
		panic(err)
	}
	m, err = sub.Next(ctx)
	if err != nil {
		panic(err)
	}
	fmt.Println(string(m.Payload))
	m.Acknowledge()
	if err := b.Shutdown(ctx); err != nil {
		panic(err)
	}
	// Output:
	// one
	// two
}

// The application responds to requests, and sends one.
func ExampleBroker_Request() {
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAnonymous())
	if err != nil {
		panic(err)
	}
	if err := b.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = b.Shutdown(ctx) }()

	sub, err := b.Subscribe(ctx, []string{"sum"}, shoal.SubscribeOptions{QoS: 1})
	if err != nil {
		panic(err)
	}
	go func() {
		_ = sub.Each(ctx, func(m shoal.Message) {
			answer := shoal.Message{TopicName: m.Properties.ResponseTopic.Value, Payload: []byte("3")}
			answer.Properties.CorrelationData = m.Properties.CorrelationData
			_ = b.Publish(ctx, answer)
		})
	}()
	m, err := b.Request(ctx, shoal.Message{TopicName: "sum", Payload: []byte("1+2")})
	fmt.Println(string(m.Payload), err)
	// Output: 3 <nil>
}

func ExampleBroker_Ban() {
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAnonymous())
	if err != nil {
		panic(err)
	}
	if err := b.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = b.Shutdown(ctx) }()
	if err := b.Ban(ctx, shoal.Ban{ClientID: "toaster", Reason: "burns everything"}); err != nil {
		panic(err)
	}

	conn, err := b.Dial(ctx) // for clients in other programs: the address of a listener
	if err != nil {
		panic(err)
	}
	client := paho.NewClient(paho.ClientConfig{Conn: conn})
	answer, _ := client.Connect(ctx, &paho.Connect{ClientID: "toaster", CleanStart: true})
	fmt.Println(packets.ReasonCode(answer.ReasonCode), "-", answer.Properties.ReasonString)
	// Output: Banned - this client is banned: burns everything
}

// running returns a broker in which the session of "$shoal/meter" has subscribed to "plant/+/temp".
// A client's session would do as well.
func running(ctx context.Context) (*shoal.Broker, *shoal.Subscription) {
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithMemoryOnly())
	if err != nil {
		log.Fatal(err)
	}
	if err := b.Start(ctx); err != nil {
		log.Fatal(err)
	}
	sub, err := b.Subscribe(ctx, []string{"plant/+/temp"}, shoal.SubscribeOptions{Name: "meter", QoS: 1})
	if err != nil {
		log.Fatal(err)
	}
	return b, sub
}

func ExampleBroker_Consumers() {
	ctx := context.Background()
	b, sub := running(ctx)
	defer func() { _ = b.Shutdown(ctx) }()
	_ = sub.Close()
	_ = b.Publish(ctx, shoal.Message{TopicName: "plant/7/temp", QoS: 1})
	consumers, _ := b.Consumers(ctx)
	for _, c := range consumers {
		if c.Unused {
			fmt.Println(c.Name, c.Queued, b.DeleteConsumer(ctx, c.Name))
		}
	}
	// Output: subscription/meter 1 <nil>
}

// In a cluster, the loop gets the clients of all nodes.
func ExampleBroker_Clients() {
	ctx := context.Background()
	b, _ := running(ctx)
	defer func() { _ = b.Shutdown(ctx) }()
	conn, _ := b.Dial(ctx)
	client := paho.NewClient(paho.ClientConfig{Conn: conn})
	_, _ = client.Connect(ctx, &paho.Connect{ClientID: "meter", CleanStart: true})
	for c, err := range b.Clients(ctx, shoal.ClientQuery{Search: "METER"}) {
		if err != nil {
			log.Print(err) // for example, a node has not answered
			break
		}
		fmt.Println(c.ClientID, c.State, c.Subscriptions)
	}
	// Output: meter connected 0
}

// A cursor lets a later request continue a list, on any node.
func ExampleBroker_RetainedMessagesPage() {
	ctx := context.Background()
	b, _ := running(ctx)
	defer func() { _ = b.Shutdown(ctx) }()
	for _, topic := range []string{"a/1", "a/2", "a/3"} {
		_ = b.Publish(ctx, shoal.Message{TopicName: topic, Payload: []byte("on"), Retain: true})
	}
	for p := (shoal.Paging{Limit: 2}); ; {
		page, err := b.RetainedMessagesPage(ctx, shoal.RetainedQuery{Filter: "a/#"}, p)
		if err != nil {
			log.Print(err)
			break
		}
		fmt.Println(len(page.Items), "from", page.Items[0].TopicName)
		p.Cursor = page.Next
		if p.Cursor == "" {
			break
		}
	}
	deleted, _ := b.DeleteRetained(ctx, "a/#")
	fmt.Println(deleted, "deleted")
	// Output:
	// 2 from a/1
	// 1 from a/3
	// 3 deleted
}

func ExampleBroker_Explain() {
	ctx := context.Background()
	b, _ := running(ctx)
	defer func() { _ = b.Shutdown(ctx) }()
	x, _ := b.Explain(ctx, shoal.ExplainRequest{ClientID: "$shoal/meter", Topic: "plant/7/tmp"})
	fmt.Println(x.Verdict, x.Cause)
	fmt.Println(x.Summary)
	// Output:
	// not_delivered no_matching_filter
	// No subscription of "$shoal/meter" matches "plant/7/tmp". The nearest is "plant/+/temp": level 3 is "temp" in the filter, and "tmp" in the topic.
}

func ExampleBroker_Trace() {
	ctx := context.Background()
	b, _ := running(ctx)
	defer func() { _ = b.Shutdown(ctx) }()
	trace, _ := b.Trace(ctx, shoal.TraceOptions{Filter: "plant/#", Duration: 10 * time.Second})
	_ = b.Publish(ctx, shoal.Message{TopicName: "plant/7/tmp"})
	_ = b.Publish(ctx, shoal.Message{TopicName: "plant/7/temp"})
	_ = trace.Close()
	for e, err := range trace.All(ctx) {
		if err != nil {
			panic(err)
		}
		fmt.Println(e.Text)
	}
	// Output:
	// the message on "plant/7/tmp" matches no subscription
	// "$shoal/meter" takes the message on "plant/7/temp" through "plant/+/temp" with QoS 0
	// the message on "plant/7/temp" was routed to its subscribers
}

// Two editors have read the same record. The second one is told that it has changed.
func ExampleBroker_Table() {
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAnonymous())
	if err == nil {
		err = b.Start(ctx)
	}
	if err != nil {
		log.Fatal(err)
	}
	devices := b.Table("devices")
	read, err := devices.Get(ctx, "pump-1")
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = b.Shutdown(ctx) }()
	for _, place := range []string{"cellar", "roof"} {
		read.Value = []byte(place)
		_, err := devices.Put(ctx, read)
		fmt.Println(place, "is in conflict:", errors.Is(err, shoal.ErrConflict))
	}
	// Output:
	// cellar is in conflict: false
	// roof is in conflict: true
}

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

// tenants accepts everyone, and allows subscriptions only below "public/".
type tenants struct{}

func (tenants) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: "guest"}, nil
}

func (tenants) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if r.Action == shoal.ActionSubscribe && !topics.Covers("public/#", r.Topic) {
		return &shoal.Error{ReasonCode: packets.NotAuthorized}
	}
	return nil
}

// This Authorizer allows the subscriptions that a filter covers.
func ExampleAuthorizer() {
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAuthenticator(tenants{}))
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
	if _, err := client.Connect(ctx, &paho.Connect{CleanStart: true, KeepAlive: 30}); err != nil {
		panic(err)
	}
	for _, filter := range []string{"public/+", "#"} {
		answer, _ := client.Subscribe(ctx, &paho.Subscribe{
			Subscriptions: []paho.SubscribeOptions{{Topic: filter}},
		})
		fmt.Println(filter, packets.ReasonCode(answer.Reasons[0]))
	}
	_ = client.Disconnect(&paho.Disconnect{})
	// Output:
	// public/+ Success
	// # Not authorized
}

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

// stamp is an interceptor that adds the ClientID of the sender to each message.
type stamp struct{}

func (stamp) InterceptPublish(_ context.Context, e *shoal.PublishEvent) error {
	e.Message.Properties.UserProperties = append(e.Message.Properties.UserProperties,
		packets.UserProperty{Key: "from", Value: e.Client.ClientID})
	return nil
}

func ExamplePublishInterceptor() {
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithHook(stamp{}))
	if err != nil {
		panic(err)
	}
	if err := b.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = b.Shutdown(ctx) }()
	sub, err := b.Subscribe(ctx, []string{"#"}, shoal.SubscribeOptions{})
	if err != nil {
		panic(err)
	}

	conn, err := b.Dial(ctx) // for clients in other programs: the address of a listener
	if err != nil {
		panic(err)
	}
	client := paho.NewClient(paho.ClientConfig{Conn: conn})
	login := &paho.Connect{ClientID: "meter", CleanStart: true, KeepAlive: 30}
	if _, err := client.Connect(ctx, login); err != nil {
		panic(err)
	}
	_, err = client.Publish(ctx, &paho.Publish{Topic: "power", QoS: 1, Payload: []byte("42")})
	if err != nil {
		panic(err)
	}
	_ = client.Disconnect(&paho.Disconnect{})
	m, err := sub.Next(ctx)
	fmt.Println(m.TopicName, string(m.Payload), m.Properties.UserProperties, err)
	// Output: power 42 [{from meter}] <nil>
}

// gateKeeper prints which clients connect and disconnect.
type gateKeeper struct{ left sync.WaitGroup }

func (d *gateKeeper) Connected(e shoal.ConnectedEvent) {
	fmt.Println(e.Client.ClientID, "has come from", e.Client.Listener)
}

func (d *gateKeeper) Disconnected(e shoal.DisconnectedEvent) {
	fmt.Println(e.Client.ClientID, "has gone")
	d.left.Done()
}

// A value can have the methods of several observers.
func ExampleConnectObserver() {
	d := new(gateKeeper)
	d.left.Add(1)
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithHook(d))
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
	login := &paho.Connect{ClientID: "meter", CleanStart: true, KeepAlive: 30}
	if _, err := client.Connect(ctx, login); err != nil {
		panic(err)
	}
	_ = client.Disconnect(&paho.Disconnect{})
	d.left.Wait()
	// Output:
	// meter has come from inprocess
	// meter has gone
}

// losses prints the dropped messages.
type losses struct{ told chan struct{} }

func (l losses) MessageDropped(e shoal.DroppedEvent) {
	fmt.Println(e.TopicName, e.Reason)
	close(l.told)
}

func ExampleDropObserver() {
	l := losses{make(chan struct{})}
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithHook(l))
	if err != nil {
		panic(err)
	}
	if err := b.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = b.Shutdown(ctx) }()

	sub, err := b.Subscribe(ctx, []string{"#"}, shoal.SubscribeOptions{Buffer: 1})
	if err != nil {
		panic(err)
	}
	defer func() { _ = sub.Close() }()
	for _, name := range []string{"first", "second"} { // the second finds the queue full
		if err := b.Publish(ctx, shoal.Message{TopicName: name}); err != nil {
			panic(err)
		}
	}
	<-l.told
	// Output: second queue_full
}

// shelf is a very short Storage. Its data survives the broker, but not the process.
type shelf struct {
	mu     sync.Mutex
	spaces map[string]map[string][]byte
}

func (s *shelf) Commit(_ context.Context, ops []shoal.Op) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, op := range ops {
		switch {
		case op.Key == nil:
			delete(s.spaces, op.Space)
		case op.Value == nil:
			delete(s.spaces[op.Space], string(op.Key))
		default:
			if s.spaces[op.Space] == nil {
				s.spaces[op.Space] = make(map[string][]byte)
			}
			s.spaces[op.Space][string(op.Key)] = slices.Clone(op.Value)
		}
	}
	return nil
}

func (s *shelf) Scan(_ context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	s.mu.Lock()
	entries := maps.Clone(s.spaces[space])
	s.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		if key < string(from) {
			continue
		}
		if err := fn([]byte(key), entries[key]); err != nil {
			return err
		}
	}
	return nil
}

func (s *shelf) Close() error { return nil }

// A retained message survives the restart of a broker with a Storage. A real Storage must do more
// than this one; package storage/storagetest tests it.
func ExampleStorage() {
	ctx := context.Background()
	s := &shelf{spaces: make(map[string]map[string][]byte)}
	run := func(fn func(b *shoal.Broker) error) {
		b, err := shoal.New(shoal.WithAnonymous(), shoal.WithStorage(s))
		if err == nil {
			err = b.Start(ctx)
		}
		if err != nil {
			panic(err)
		}
		if err := errors.Join(fn(b), b.Shutdown(ctx)); err != nil {
			panic(err)
		}
	}
	run(func(b *shoal.Broker) error {
		m := shoal.Message{TopicName: "door", Payload: []byte("open"), QoS: 1, Retain: true}
		return b.Publish(ctx, m)
	})
	run(func(b *shoal.Broker) error {
		sub, err := b.Subscribe(ctx, []string{"door"}, shoal.SubscribeOptions{})
		if err != nil {
			return err
		}
		m, err := sub.Next(ctx)
		fmt.Println(m.TopicName, string(m.Payload))
		return err
	})
	// Output: door open
}

// printer is a bridge that prints messages.
type printer struct{ done chan struct{} }

func (*printer) Name() string           { return "printer" }
func (*printer) Bind(*shoal.BridgeHost) {}

func (p *printer) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"news/#"}, QoS: 1})
	if err != nil {
		return err
	}
	for {
		m, err := sub.Next(ctx)
		if err != nil {
			return err
		}
		fmt.Printf("%s: %s\n", m.TopicName, m.Payload)
		m.Acknowledge() // after this, the message is not delivered again
		p.done <- struct{}{}
	}
}

// A bridge has a persistent session, so it misses no message while it does not run.
func ExampleWithBridge() {
	ctx := context.Background()
	p := &printer{done: make(chan struct{}, 1)}
	b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(), shoal.WithBridge(p))
	if err != nil {
		panic(err)
	}
	if err := b.Start(ctx); err != nil {
		panic(err)
	}
	for b.Metrics().Subscriptions == 0 { // until it has subscribed
		time.Sleep(time.Millisecond)
	}
	if err := b.Publish(ctx, shoal.Message{
		TopicName: "news/1", Payload: []byte("hello"),
		QoS: 1,
	}); err != nil {
		panic(err)
	}
	<-p.done
	if err := b.Shutdown(ctx); err != nil {
		panic(err)
	}
	// Output: news/1: hello
}
